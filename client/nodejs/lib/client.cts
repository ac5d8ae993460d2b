/** The calls that programs make. */

import { checkOptions, environment, text, texts, toBytes, wrongType } from "./arguments.cjs";
import { dispatcher, type Outcome } from "./calls.cjs";
import { UsageError } from "./errors.cjs";
import { checked, type Session, type Value } from "./native.cjs";
import { Lease, type LeaseFields, Watch } from "./resources.cjs";
import { Secret, Token } from "./secret.cjs";

/** The settings of a client. Those that are left out are found as the `symbolon` command finds them. */
export interface ClientOptions {
  context?: string;
  endpoint?: string;
  /** The path of the identity file, or its text. */
  identity?: string;
  /** The time limit for each request to the nodes, in seconds. */
  timeout?: number;
  /** The folders whose values stay in memory. A read from there leaves no audit entry. */
  cache?: string[];
  /** How many seconds those values outlast an outage of the cluster. */
  offline?: number;
}

export interface CallOptions {
  /** Cancels the call. A cancelled write may still be applied. */
  signal?: AbortSignal;
}

export interface AccessOptions extends CallOptions {
  /** The reason, for the audit log and for approvers. */
  purpose?: string;
  /** How many seconds to wait if the call needs an approval. */
  wait?: number;
}

export interface GetManyOptions extends AccessOptions {
  /** Bypasses the cache. */
  fresh?: boolean;
}

export interface GetOptions extends GetManyOptions {
  version?: number;
}

export interface GetExistingOptions extends GetManyOptions {
  /** Leaves out the secrets that are deleted, expired or unknown, each with a warning. */
  skipMissing: boolean;
}

export interface PutOptions extends AccessOptions {
  /** The version that must still be the latest, or 0 if the secret must not exist. */
  cas?: number;
  /** The number of seconds after which the version expires. */
  ttl?: number;
}

export interface ListOptions extends CallOptions {
  /** Lists the secrets of subfolders instead of their names. */
  recursive?: boolean;
}

export interface LoadEnvOptions extends AccessOptions {
  /** Whether to replace variables that are already set. The default is true. */
  override?: boolean;
}

export interface LoadEnvFileOptions extends AccessOptions {
  /** Whether to replace variables that are already set. The default is false. */
  override?: boolean;
}

export interface UndeleteOptions extends AccessOptions {
  /** The versions to restore. The default is all. */
  versions?: number[];
}

/** What the nodes know about a secret, apart from its values. */
export interface Metadata {
  /** The number of the latest version. */
  latest: number;
  /** The entries that `setMetadata` has set. */
  entries: Record<string, string>;
}

/** One version of a secret. It has no value. */
export interface Version {
  version: number;
  state: "live" | "hidden" | "expired" | "destroyed";
  created: Date;
  expires: Date | undefined;
  /** The name of the identity that wrote it. */
  author: string;
}

type VersionFields = Omit<Version, "created" | "expires"> & { created_ms: number; expires_ms: number | null };

const ACCESS = ["signal", "purpose", "wait"] as const;

/** A client with its own settings. */
export class Client {
  readonly #session: Session;
  readonly #hasCache: boolean;

  /** Reads the settings, but does not connect yet. */
  constructor(options: ClientOptions = {}) {
    options = checkOptions(options, ["context", "endpoint", "identity", "timeout", "cache", "offline"]);
    const config = JSON.stringify({ ...options, environment: environment() });
    this.#session = checked(() => dispatcher().scope.openSession(config));
    this.#hasCache = Boolean(options.cache?.length);
  }

  /** Reads a secret, or with `PATH#PART` one part of it. */
  async get(path: string, options: GetOptions = {}): Promise<Secret> {
    text("path", path);
    options = checkOptions(options, [...ACCESS, "fresh", "version"]);
    const { purpose = "", version, fresh, signal } = options;
    const mayBeCached = this.#hasCache && version === undefined && !fresh && !signal?.aborted;
    const entry = mayBeCached ? this.#session.getCached(path, purpose) : null;
    return entry ? new Secret(path, ...entry) : (await this.#read([path], options))[0]!;
  }

  /** Reads several secrets concurrently, and returns them by path. It fails if one of them does. */
  getMany<Path extends string>(paths: readonly Path[], options: GetExistingOptions): Promise<Partial<Record<Path, Secret>>>;
  getMany<Path extends string>(paths: readonly Path[], options?: GetManyOptions): Promise<Record<Path, Secret>>;
  async getMany(paths: readonly string[], options: Partial<GetExistingOptions> = {}): Promise<Record<string, Secret>> {
    const secrets = await this.#read(texts("paths", paths), checkOptions(options, [...ACCESS, "fresh", "skipMissing"]));
    return Object.fromEntries(secrets.map((secret) => [secret.path, secret]));
  }

  /** Writes a new version, and returns its number. */
  async put(path: string, value: string | Uint8Array | Secret, options: PutOptions = {}): Promise<number> {
    options = checkOptions(options, [...ACCESS, "cas", "ttl"]);
    return (await this.#call<number>("put", path, options, toBytes(value)))[0];
  }

  /** Deletes all versions of a secret. `undelete` restores them. */
  async delete(path: string, options: AccessOptions = {}): Promise<void> {
    await this.#call("delete", path, checkOptions(options, [...ACCESS]));
  }

  /** Restores deleted versions of a secret. */
  async undelete(path: string, options: UndeleteOptions = {}): Promise<void> {
    await this.#call("undelete", path, checkOptions(options, [...ACCESS, "versions"]));
  }

  /** Returns a secret's metadata. It reads no value. */
  async metadata(path: string, options: CallOptions = {}): Promise<Metadata> {
    const [{ latest, entries }] = await this.#call<Metadata>("metadata", path, checkOptions(options, ["signal"]));
    return { latest, entries };
  }

  /** Sets these metadata entries, and removes those that are `null`. Metadata is not encrypted. */
  async setMetadata(path: string, entries: Record<string, string | null>, options: AccessOptions = {}): Promise<void> {
    if (Object.prototype.toString.call(entries) !== "[object Object]") throw wrongType("entries", entries, "an object");
    for (const entry of Object.values(entries)) if (entry !== null) text("each entry", entry);
    const fields = { ...checkOptions(options, [...ACCESS]), entries };
    await this.#call("set_metadata", path, fields);
  }

  /** Returns a secret's versions, oldest first. It reads no value. */
  async history(path: string, options: CallOptions = {}): Promise<Version[]> {
    options = checkOptions(options, ["signal"]);
    const [{ versions }] = await this.#call<{ versions: VersionFields[] }>("metadata", path, options);
    return versions.map(({ created_ms, expires_ms, ...fields }) => ({
      ...fields,
      created: new Date(created_ms),
      expires: expires_ms === null ? undefined : new Date(expires_ms),
    }));
  }

  /** Returns the paths in a folder. Those of subfolders end with a slash. */
  async list(folder = "", options: ListOptions = {}): Promise<string[]> {
    return (await this.#call<string[]>("list", folder, checkOptions(options, ["signal", "recursive"])))[0];
  }

  /** Sets a variable in `process.env` for each secret in a folder, and returns their names. */
  async loadEnv(folder: string, options: LoadEnvOptions = {}): Promise<string[]> {
    const { override = true, ...access } = checkOptions(options, [...ACCESS, "override"]);
    const [paths] = await this.#call<Record<string, string>>("settable_variables", folder, { signal: access.signal });
    const isWanted = (name: string, path: string) => [undefined, `symbolon:${path}`].includes(process.env[name]);
    const wanted = Object.entries(paths).filter(([name, path]) => override || isWanted(name, path));
    const names = new Map(wanted.map(([name, path]) => [path, name]));
    const secrets = await this.#read([...names.keys()], { ...access, skipMissing: true });
    return setVariables(secrets.map((secret) => [names.get(secret.path)!, secret]));
  }

  /** Sets the variables of a .env file, in which `symbolon:PATH` stands for a secret, and returns their names. */
  async loadEnvFile(file = ".env", options: LoadEnvFileOptions = {}): Promise<string[]> {
    return this.#setResolved("load_env_file", file, checkOptions(options, [...ACCESS, "override"]));
  }

  /** Replaces each `symbolon:PATH` in `process.env` with that secret, and returns the names of those variables. */
  async resolveEnv(options: AccessOptions = {}): Promise<string[]> {
    return this.#setResolved("resolve_env", "", checkOptions(options, [...ACCESS]));
  }

  /** Gets a JWT that identifies this program to an audience. */
  async token(audience: string, options: AccessOptions = {}): Promise<Token> {
    options = checkOptions(options, [...ACCESS]);
    const [claims, [jwt]] = await this.#call<{ subject: string; expires: number }>("token", audience, options);
    return new Token(audience, claims, jwt!);
  }

  /** Starts watching a secret, or with a trailing slash, everything below a folder. */
  async watch(path: string, options: CallOptions = {}): Promise<Watch> {
    const [id] = await this.#call<number>("watch", path, checkOptions(options, ["signal"]));
    return new Watch(this.#session, id, options.signal);
  }

  /** Gets a temporary database account for a role such as `main/orders`. */
  async lease(role: string, options: AccessOptions = {}): Promise<Lease> {
    const [fields, values] = await this.#call<LeaseFields>("lease", role, checkOptions(options, [...ACCESS]));
    return new Lease(this.#session, role, fields, values as [Value, Value]);
  }

  /** Disconnects once the open calls, watches and leases have finished. A later call connects again. */
  close(): void {
    this.#session.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async #read(paths: string[], options: GetOptions & Partial<GetExistingOptions>): Promise<Secret[]> {
    const { skipMissing, ...rest } = options;
    const fields = { ...rest, paths, skip_missing: skipMissing };
    const [found, values] = await this.#call<[path: string, version: number][]>("get", "", fields);
    return found.map(([path, version], position) => new Secret(path, version, values[position]!));
  }

  async #setResolved(operation: string, file: string, options: LoadEnvFileOptions): Promise<string[]> {
    const fields = { ...options, environment: environment() };
    const [names, values] = await this.#call<string[]>(operation, file, fields);
    return setVariables(names.map((name, position) => [name, new Secret(name, undefined, values[position]!)]));
  }

  #call<T>(operation: string, target: string, options: CallOptions, value?: Uint8Array): Promise<Outcome<T>> {
    const { signal, ...fields } = options;
    const request = { ...fields, operation, target: text("the first argument", target) };
    return dispatcher().call<T>(this.#session, request, signal, value);
  }
}

/** Sets all variables, or none if one of the values cannot be in the environment. Returns their names. */
function setVariables(secrets: [name: string, secret: Secret][]): string[] {
  const variables = Object.fromEntries(secrets.map(([name, secret]) => [name, toVariable(name, secret)]));
  Object.assign(process.env, variables);
  return Object.keys(variables);
}

function toVariable(name: string, secret: Secret): string {
  const value = secret.expose();
  if (value.includes("\0")) {
    throw new UsageError(`${secret.path} has a zero byte, so it cannot be a variable`, "read it with get");
  }
  // Linux starts no program that would inherit a larger variable.
  if (Buffer.byteLength(`${name}=${value}`) >= 128 * 1024) {
    throw new UsageError(`${secret.path} is too large for a variable`, "read it with get");
  }
  return value;
}
