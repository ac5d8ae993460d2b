/**
 * A cluster in memory, for the tests of your own code.
 *
 *     using cluster = new FakeCluster({ "prod/stripe/key": "sk_test" }).install();
 */

/// <reference lib="esnext.disposable" preserve="true" />

import { runInThisContext } from "node:vm";

import { text, toBytes, wrongType } from "./arguments.cjs";
import { dispatcher } from "./calls.cjs";
import { Denied, type SymbolonError } from "./errors.cjs";
import { checked, type Fake } from "./native.cjs";
import type { Secret } from "./secret.cjs";

/** A call that the code under test has made. Reading several secrets is one `get` for each. */
export interface RecordedCall {
  /** `get`, `put`, `delete`, `undelete`, `metadata`, `set_metadata`, `list`, `watch`, `token` or `lease`. */
  operation: string;
  /** The secret or folder, `tokens/AUDIENCE`, or `leases/ROLE`. */
  path: string;
  purpose: string;
}

/** While it is installed, it answers the calls of all clients in this thread. Those need no settings. */
export class FakeCluster implements Disposable {
  readonly #fake: Fake = dispatcher().scope.createFake();
  #isInstalled = false;

  constructor(secrets: Record<string, string | Uint8Array | Secret> = {}) {
    for (const [path, value] of Object.entries(secrets)) this.put(path, value);
  }

  /** Makes it answer all calls, until `uninstall` or the end of a `using` block. */
  install(): this {
    this.#fake.install();
    this.#count(true);
    return this;
  }

  /** Gives the calls back to the fake that was installed before, or else to the real cluster. */
  uninstall(): void {
    this.#fake.uninstall();
    this.#count(false);
  }

  [Symbol.dispose](): void {
    this.uninstall();
  }

  /** Writes a new version as somebody else would, and returns its number. */
  put(path: string, value: string | Uint8Array | Secret): number {
    return this.#control({ command: "put", path: text("path", path) }, toBytes(value));
  }

  /** Makes each lease of a role such as `main/orders` return this URL of your test database. */
  addRole(role: string, url: string): void {
    this.#control({ command: "add_role", role: text("role", role) }, toBytes(url));
  }

  /** Makes calls throw `error`: those for a secret, those below a folder with a trailing slash, or all. */
  fail(path = "", error: typeof SymbolonError = Denied): void {
    if (typeof error?.defaultCode !== "string") throw wrongType("error", error, "an error class such as Denied");
    this.#control({ command: "fail", target: text("path", path), code: error.defaultCode });
  }

  /** Undoes all calls of `fail`. */
  recover(): void {
    this.#control({ command: "recover" });
  }

  /** The calls so far, including those that have failed. */
  get calls(): RecordedCall[] {
    return this.#control({ command: "calls" });
  }

  /** Counts the installed fakes in the environment, so that child processes and workers refuse the real cluster. */
  #count(isInstalled: boolean): void {
    // Jest gives each test file a copy of `process`, but children inherit the environment of the real one.
    const realProcess: typeof process = runInThisContext("globalThis.process") ?? process;
    for (const variables of new Set([process.env, realProcess.env])) {
      const count = (Number(variables.SYMBOLON_FAKE_CLUSTERS) || 0) + Number(isInstalled) - Number(this.#isInstalled);
      if (count > 0) variables.SYMBOLON_FAKE_CLUSTERS = String(count);
      else delete variables.SYMBOLON_FAKE_CLUSTERS;
    }
    this.#isInstalled = isInstalled;
  }

  #control<T>(command: object, value?: Uint8Array): T {
    return JSON.parse(checked(() => this.#fake.control(JSON.stringify(command), value)));
  }
}
