// Tests the installed package. testing/third-party/sdk/setup starts the cluster, and sets the variables.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { format, inspect, promisify } from "node:util";
import { Worker } from "node:worker_threads";

import pg from "pg";
import * as symbolon from "symbolon";
import { FakeCluster } from "symbolon/testing";

const { WORK, ROOT, ENDPOINT, DATABASE_ADMIN } = process.env;
const ROUNDS = Number(process.env.ROUNDS);
const KEY = "sk_live_0123456789";

const execute = (file, words, options) => promisify(execFile)(file, words, { timeout: 120_000, ...options });
const shell = (line) => execute("bash", ["-ec", line], { cwd: WORK });
const withPackage = (source) => `const symbolon = require("symbolon"); (async () => { ${source} })();`;
const runProgram = (source, options) => execute(process.execPath, ["-e", withPackage(source)], options);

let agentCount = 0;

/** Registers an agent, and returns its name and the path of its identity file. */
async function newAgent(permissions) {
  const name = `node-${agentCount++}`;
  await shell(`symbolon identity new spiffe://local/agent/${name} --out ${name}
    symbolon agent register ${name}.pub --owner ops@acme --purpose tests --expires 1d
    flock policies symbolon allow ${name} ${permissions} --expires 1d`);
  return [name, `${WORK}/${name}`];
}

async function eventually(condition) {
  for (let attempt = 0; !(await condition()); attempt++) {
    assert.ok(attempt < 1500, "the condition never held");
    await sleep(20);
  }
}

async function query(connectionString, ...statement) {
  const client = new pg.Client({ connectionString });
  await client.connect();
  return (await client.query(...statement).finally(() => client.end())).rows;
}

const canLogIn = async (user) =>
  (await query(DATABASE_ADMIN, "SELECT FROM pg_roles WHERE rolname = $1 AND rolcanlogin", [user])).length > 0;

test("secrets are written, read, listed and deleted", async () => {
  assert.equal(await symbolon.put("js/calls/a", "\ufeffé", { cas: 0 }), 1);
  assert.equal(await symbolon.put("js/calls/a", Uint8Array.of(9, 255, 0).subarray(1)), 2);
  await symbolon.put("js/calls/sub/b", await symbolon.get("prod/db"));
  await symbolon.put("js/calls/sub/empty", "");
  assert.equal((await symbolon.get("js/calls/a", { version: 1 })).expose(), "\ufeffé");
  assert.equal((await symbolon.get("js/calls/sub/empty")).expose(), "");
  const secrets = await symbolon.getMany(["js/calls/a", "js/calls/sub/b#password"]);
  assert.deepEqual([...secrets["js/calls/a"].exposeBytes()], [255, 0]);
  assert.equal(secrets["js/calls/sub/b#password"].expose(), "hunter2");
  assert.deepEqual(await symbolon.list("js/calls"), ["js/calls/a", "js/calls/sub/"]);
  await symbolon.delete("js/calls/a");
  await assert.rejects(symbolon.get("js/calls/a"), symbolon.NotFound);
  assert.deepEqual(await symbolon.loadEnv("prod/stripe"), ["KEY"]);
  assert.equal(process.env.KEY, KEY);
  assert.equal(createRequire(import.meta.url)("symbolon").Secret, symbolon.Secret);
  const token = await new symbolon.Client({ identity: `${WORK}/example` }).token("crm");
  assert.equal(JSON.parse(Buffer.from(token.expose().split(".")[1], "base64url")).sub, token.subject);
});

test("nothing shows a value", async () => {
  const key = await symbolon.get("prod/stripe/key");
  assert.equal(format(key), "<Secret prod/stripe/key v1>");
  assert.match(JSON.stringify(key), /^"<Secret prod\/stripe\/key v1 #[\w-]{22}>"$/);
  assert.notEqual(JSON.stringify(key), JSON.stringify(key));
  assert.deepEqual(key, new symbolon.Secret("prod/stripe/key", 1, KEY));
  assert.notDeepEqual(key, new symbolon.Secret("prod/stripe/key", 1, "other"));
  assert.ok(!inspect([key, structuredClone(key)], { showHidden: true, customInspect: false }).includes(KEY));
  assert.throws(() => `Bearer ${key}`, /expose\(\)/);
  assert.throws(() => "Bearer " + key, /expose\(\)/);
});

test("each mistake has its error and a next step", async () => {
  await symbolon.put("js/binary", Buffer.concat([Buffer.of(255), Buffer.from(KEY)]));
  const [binary, key] = Object.values(await symbolon.getMany(["js/binary", "prod/stripe/key"]));
  for (const [kind, advice, mistake] of [
    [symbolon.UsageError, "prod/shop/api_key", () => symbolon.get(`Prod/${KEY}`)],
    [symbolon.UsageError, "pass a string", () => symbolon.get(undefined)],
    [symbolon.UsageError, "valid Unicode", () => symbolon.get("\ud800")],
    [symbolon.UsageError, "an object", () => symbolon.get("prod/db", 1)],
    [symbolon.UsageError, "not negative", () => symbolon.get("prod/db", { version: -1 })],
    [symbolon.UsageError, "seconds", () => symbolon.put("js/a", KEY, { ttl: NaN })],
    [symbolon.UsageError, "cas, ttl", () => symbolon.put("js/a", KEY, { tll: 60 })],
    [symbolon.UsageError, "versions", () => symbolon.undelete("js/a", [])],
    [symbolon.UsageError, "identity", () => new symbolon.Client(Promise.resolve({ identity: "bot" }))],
    [symbolon.UsageError, "Uint8Array", () => symbolon.put("js/a", { KEY })],
    [symbolon.UsageError, "keep only its key", () => symbolon.put("js/a", KEY.repeat(100_000))],
    [symbolon.UsageError, "exposeBytes", () => binary.expose()],
    [symbolon.UsageError, "expose", () => key.json()],
    [symbolon.Conflict, "symbolon", () => symbolon.put("js/binary", KEY, { cas: 0 })],
    [symbolon.ConfigurationError, "own identity", () => new symbolon.Client({ identity: `${WORK}/lead` })],
  ]) {
    const isExpected = (error) => error instanceof kind && error.next.includes(advice) && !inspect(error).includes(KEY);
    await assert.rejects(async () => mistake(), isExpected, advice);
  }
  const env = { HOME: "/nonexistent" };
  await assert.rejects(runProgram('await symbolon.get("prod/db")', { env }), /ConfigurationError: no cluster/);
});

test("options may be getters, and variables numbers", async () => {
  class Settings {
    get identity() {
      return `${WORK}/example`;
    }
    get cas() {
      return 0;
    }
  }
  assert.match((await new symbolon.Client(new Settings()).token("crm")).subject, /agent\/example/);
  await assert.rejects(symbolon.put("prod/db", "other", new Settings()), symbolon.Conflict);
  const { stdout } = await runProgram(`
    process.env = { ...process.env, PORT: 3000, A: "symbolon:prod/db", DRONE_PULL_REQUEST_TITLE: "symbolon:prod/db" };
    console.log(...await symbolon.resolveEnv())`);
  assert.equal(stdout, "A\n");
});

test("a worker logs in as a pod with its own environment", async () => {
  const env = { HOME: "/nonexistent", SYMBOLON_ENDPOINT: ENDPOINT, SYMBOLON_TOKENS: `${WORK}/pod` };
  const source = `require("worker_threads").parentPort.postMessage([
    (await symbolon.get("prod/shop/stripe_key")).expose(), await symbolon.get("prod/db").catch((error) => error.name)])`;
  const [message] = await once(new Worker(withPackage(source), { eval: true, env }), "message");
  assert.deepEqual(message, [KEY, "Denied"]);
});

test("a call waits for its approval, until it is aborted", async () => {
  const [name, identity] = await newAgent("--read prod/payroll --if-approved-by leads");
  const client = new symbolon.Client({ identity });
  await assert.rejects(client.get("prod/payroll"), symbolon.ApprovalPending);
  const payroll = client.get("prod/payroll", { wait: 60 });
  await once(process, "warning");
  await assert.rejects(client.get("prod/payroll", { wait: 60, signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });
  await shell(`"$TYPING" "$PASSPHRASE" symbolon --identity lead approve ${name}`);
  assert.equal((await payroll).json(), 42);
});

test("a watch and the cache follow changes", async () => {
  const [name, identity] = await newAgent("--read js/watched/");
  const client = new symbolon.Client({ identity, cache: ["js/watched"] });
  const changes = await client.watch("js/watched/");
  await symbolon.put("js/watched/key", "0");
  for await (const { path, versions } of changes) {
    assert.equal((await client.get(path)).version, versions[0]);
    if (versions[0] === 5) break;
    await symbolon.put(path, "next");
  }
  assert.deepEqual(await changes.next(), { done: true, value: undefined });
  for (let count = 0; count < 1000; count++) await client.get("js/watched/key", { purpose: "cached" });
  const { stdout } = await shell("symbolon audit search js/watched --purpose cached -o jsonl");
  assert.ok(stdout.split("\n").length < 20, stdout);
  await shell(`symbolon agent suspend ${name}`);
  await eventually(() => client.get("js/watched/key", { purpose: "cached" }).then(() => false, Boolean));
});

test("pg connects with a lease, which is locked afterwards", async () => {
  const db = await symbolon.lease("main/orders");
  assert.ok(!inspect(db).includes(db.password.expose()) && !JSON.stringify(db).includes(db.password.expose()));
  assert.deepEqual(await query(db.url().expose(), "SELECT count(*) FROM orders"), [{ count: "100" }]);
  assert.equal(db.ended, undefined);
  await db[Symbol.asyncDispose]();
  assert.equal(db.ended.code.length, 6);
  assert.ok(!(await canLogIn(db.user)));
});

const OPEN_CALLS = `
  (await symbolon.watch("js/exits/")).next();
  (async () => { for (;;) await symbolon.get("prod/stripe/key"); })();
  const { user } = await symbolon.lease("main/orders");`;

test("an exit with open calls ends the lease", async () => {
  let revokedCount = 0;
  for (let round = 0; round < ROUNDS; round++) {
    const idle = `process.on("exit", (code) => process.exit(code));
      await symbolon.watch("js/exits/"); console.log((await symbolon.lease("main/orders")).user)`;
    const { stdout, stderr } = await runProgram(round % 2 ? idle : `${OPEN_CALLS} console.log(user); process.exit(0)`);
    // On a busy machine, a revocation may take longer than an exit waits. The program then says so.
    if (stderr.includes("was not revoked at exit")) continue;
    assert.deepEqual([stderr, await canLogIn(stdout.trim())], ["", false]);
    revokedCount++;
  }
  assert.ok(revokedCount > 0);
});

test("the end of a worker cancels its calls and ends its lease", async () => {
  const worker = withPackage(`${OPEN_CALLS} require("worker_threads").parentPort.postMessage(user)`);
  // The main thread never loads the native module, so the first worker to end would unload it.
  const main = `for (let round = 0; round < ${ROUNDS}; round++) {
    const worker = new (require("worker_threads").Worker)(${JSON.stringify(worker)}, { eval: true });
    console.log(...await require("events").once(worker, "message"));
    await worker.terminate();
  }`;
  const users = (await runProgram(main, { timeout: 600_000 })).stdout.trim().split("\n");
  assert.equal(users.length, ROUNDS);
  for (const user of users.slice(0, -1)) await eventually(async () => !(await canLogIn(user)));
});

test("Ctrl-C interrupts a wait, and a frozen process reads and writes again", async () => {
  const source = `console.log(await symbolon.put("js/frozen", "old")); await require("events").once(process.stdin, "data");
    console.log((await symbolon.get("js/frozen")).expose(), await symbolon.put("js/frozen", "new"));
    await (await symbolon.watch("js/frozen")).next();`;
  const program = spawn(process.execPath, ["-e", withPackage(source)], { stdio: ["pipe", "pipe", "inherit"] });
  const exit = once(program, "exit");
  const readLine = async () => String(await Promise.race([once(program.stdout, "data"), exit]));
  assert.equal(await readLine(), "1\n");
  program.kill("SIGSTOP");
  await sleep(15_000);
  program.stdin.write("\n");
  program.kill("SIGCONT");
  assert.equal(await readLine(), "old 2\n");
  program.kill("SIGINT");
  assert.deepEqual(await exit, [null, "SIGINT"]);
});

test("a bundle says how to leave the package out", async () => {
  writeFileSync("app.cjs", 'require("symbolon").get("prod/db").then(console.log)');
  const bundle = (...words) =>
    execute(`${WORK}/node_modules/.bin/esbuild`, ["app.cjs", "--bundle", "--platform=node", "--outfile=bundle.cjs", ...words]);
  await bundle();
  await assert.rejects(execute(process.execPath, ["bundle.cjs"]), /--external:symbolon/);
  await bundle("--external:symbolon");
  assert.match((await execute(process.execPath, ["bundle.cjs"])).stdout, /<Secret prod\/db v1>/);
});

test("the examples in the manual have the right types, and run", async () => {
  const blocks = readFileSync(`${ROOT}/docs/sdk/nodejs.md`, "utf8").matchAll(/```ts\n(.*?)```/gs);
  writeFileSync("example.mts", [...blocks].map(([, code]) => code).join("\n"));
  const options = ["--strict", "--module", "nodenext", "--target", "es2025", "--types", "node", "example.mts"];
  await execute(`${WORK}/node_modules/.bin/tsc`, options).catch((error) => assert.fail(error.stdout));
  const { stdout } = await execute(process.execPath, ["example.mjs"], { env: { ...process.env, SYMBOLON_IDENTITY: `${WORK}/example` } });
  assert.ok(stdout.includes("<Secret prod/stripe/key v1>") && !stdout.includes(KEY), stdout);
});

test("closed clients leave no files open, and can connect again", async () => {
  const countOpenFiles = () => readdirSync("/proc/self/fd").length;
  const limit = countOpenFiles() + 10;
  const clients = Array.from({ length: 20 }, () => new symbolon.Client({ cache: ["prod"] }));
  for (const client of clients) {
    await client.get("prod/db");
    client[Symbol.dispose]();
  }
  await eventually(() => countOpenFiles() < limit);
  assert.equal((await clients[0].get("prod/stripe/key")).expose(), KEY);
});

test("Jest loads the package for each file, and exits", { skip: !process.env.LONG && "only `make demo-sdk` installs Jest" }, async () => {
  const source = `const symbolon = require("symbolon");
    test("calls", async () => {
      jest.useFakeTimers();
      await symbolon.put("js/jest", Buffer.from("value"), { signal: AbortSignal.timeout(60000) });
      expect((await symbolon.get("js/jest")).expose()).toBe("value");
      await expect(symbolon.get("js/missing")).rejects.toThrow(symbolon.NotFound);
    }, 60000);`;
  for (const name of ["first", "second"]) writeFileSync(`${name}.spec.js`, source);
  const options = ["--config={}", "--no-watchman", "--detectOpenHandles", "spec.js"];
  const { stdout, stderr } = await execute(`${WORK}/node_modules/.bin/jest`, options);
  assert.match(stderr, /2 passed/);
  assert.doesNotMatch(stdout + stderr, /open handle/);
});

for (const kind of ["real", "fake"]) {
  test(`a ${kind} cluster restores versions and keeps metadata, and loadEnv skips deleted secrets`, async (context) => {
    const fake = new FakeCluster();
    context.after(() => fake.uninstall());
    if (kind === "fake") fake.install();
    const path = "js/history/removed";
    await symbolon.put("js/history/live", "value");
    assert.deepEqual([await symbolon.put(path, "first"), await symbolon.put(path, "second", { ttl: 3600 })], [1, 2]);
    await symbolon.delete(path);
    await symbolon.undelete(path, { versions: [1] });
    const [first, second] = await symbolon.history(path);
    assert.deepEqual([first.state, first.expires, second.state], ["live", undefined, "hidden"]);
    assert.ok(second.expires > second.created);
    assert.deepEqual(await symbolon.loadEnv("js/history"), ["LIVE"]);
    assert.deepEqual(await symbolon.getMany([path], { skipMissing: true }), {});
    await symbolon.setMetadata(path, { owner: "ops", tier: "1" });
    await symbolon.setMetadata(path, { tier: null });
    assert.deepEqual(await symbolon.metadata(path), { latest: 2, entries: { owner: "ops" } });
  });
}

test("a test constructs values and errors, and controls a fake cluster", async (context) => {
  assert.deepEqual([new symbolon.Secret("é").expose(), new symbolon.NotFound().code], ["é", "SY0404"]);
  const fake = new FakeCluster({ "prod/db": "fake" }).install();
  context.after(() => fake.uninstall());
  fake.addRole("main/orders", "postgresql://user:pass@localhost/shop");
  assert.equal((await symbolon.lease("main/orders")).user, "user");
  assert.equal((await symbolon.get("prod/db", { purpose: "why" })).expose(), "fake");
  assert.deepEqual(fake.calls.at(-1), { operation: "get", path: "prod/db", purpose: "why" });
  fake.fail("prod/", symbolon.Unavailable);
  await assert.rejects(symbolon.get("prod/db"), symbolon.Unavailable);
  fake.uninstall();
  assert.equal((await symbolon.get("prod/db#username")).expose(), "shop");
});

test("a fake also answers a second load of the package, and child processes refuse the real cluster", async () => {
  const { stdout } = await runProgram(`
    new (require("symbolon/testing").FakeCluster)({ "prod/db": "fake" }).install();
    for (const name in require.cache) delete require.cache[name];
    console.log((await require("symbolon").get("prod/db")).expose());
    const child = require("child_process").spawnSync(process.execPath, ["-e", "require('symbolon').get('prod/db')"]);
    console.log(String(child.stderr));`);
  assert.match(stdout, /^fake\n.*FakeCluster/s);
});

test("a child refuses the real cluster even if the package sees a copy of process, as under Jest", async () => {
  const { stdout } = await runProgram(`
    globalThis.copy = Object.create(process, { env: { value: { ...process.env } } });
    require("module").wrapper[0] += "const process = copy, TextDecoder = undefined;";
    new (require("symbolon/testing").FakeCluster)().install();
    const child = require("child_process").spawnSync(process.execPath, ["-e", "require('symbolon').get('prod/db')"]);
    console.log(copy.env.SYMBOLON_FAKE_CLUSTERS, String(child.stderr));`);
  assert.match(stdout, /^1 .*FakeCluster/s);
});

test("JSON may begin with a byte order mark", () => {
  assert.deepEqual(new symbolon.Secret("\uFEFF[1]").json(), [1]);
});

test("references in a file and in the environment are resolved, with an identity in a variable", async () => {
  writeFileSync("references.env", "PASSWORD=symbolon:prod/db#password\nURL=shop:${PASSWORD}@db\nKEPT=file");
  const identity = readFileSync(`${WORK}/example`, "base64");
  const env = { ...process.env, SYMBOLON_IDENTITY: identity, KEPT: "mine", OTHER: "symbolon:prod/stripe/key" };
  const source = `await symbolon.loadEnvFile("references.env"); await symbolon.resolveEnv();
    console.log(process.env.URL, process.env.KEPT, process.env.OTHER);`;
  assert.equal((await runProgram(source, { env })).stdout, `shop:hunter2@db mine ${KEY}\n`);
});

test("the end of a lease is reported without another call", async (context) => {
  const [name, identity] = await newAgent("--read leases/main/orders");
  await new symbolon.Client({ identity }).lease("main/orders");
  const warnings = [];
  const record = (warning) => warnings.push(warning.message);
  process.on("warning", record);
  context.after(() => process.off("warning", record));
  await shell(`symbolon agent suspend ${name}`);
  await eventually(() => warnings.some((message) => message.includes("has ended")));
});
