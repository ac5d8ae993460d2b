/** The calls that programs make. */

import { checkOptions, text, texts, wrongType } from "./arguments.cjs";
import { dispatcher, type Outcome } from "./calls.cjs";
import { UsageError } from "./errors.cjs";
import { checked, type Session, type Value } from "./native.cjs";
import { Lease, type LeaseFields, Watch } from "./resources.cjs";
import { Secret, Token } from "./secret.cjs";

/** The settings of a client. Those that are left out are found as the `symbolon` command finds them. */
export interface ClientOptions {
  context?: string;
  endpoint?: string;
  /** The path of the identity file. */
  identity?: string;
  /** The time limit for each request to the nodes, in seconds. */
  timeout?: number;
  /** The folders whose values stay in memory. A read from there leaves no audit entry. */
  cache?: string[];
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

const ACCESS = ["signal", "purpose", "wait"] as const;

/** A client with its own settings. */
export class Client {
  readonly #session: Session;
  readonly #hasCache: boolean;

  /** Reads the settings, but does not connect yet. */
  constructor(options: ClientOptions = {}) {
    checkOptions(options, ["context", "endpoint", "identity", "timeout", "cache"]);
    const config = JSON.stringify({ ...options, environment: process.env });
    this.#session = checked(() => dispatcher().scope.openSession(config));
    this.#hasCache = Boolean(options.cache?.length);
  }

  /** Reads a secret, or with `PATH#PART` one part of it. */
  async get(path: string, options: GetOptions = {}): Promise<Secret> {
    text("path", path);
    const { purpose = "", version, fresh, signal } = checkOptions(options, [...ACCESS, "fresh", "version"]);
    const mayBeCached = this.#hasCache && version === undefined && !fresh && !signal?.aborted;
    const entry = mayBeCached ? this.#session.getCached(path, purpose) : null;
    return entry ? new Secret(path, ...entry) : (await this.#read([path], options))[0]!;
  }

  /** Reads several secrets concurrently, and returns them by path. It fails if one of them does. */
  async getMany<Path extends string>(paths: readonly Path[], options: GetManyOptions = {}): Promise<Record<Path, Secret>> {
    const secrets = await this.#read(texts("paths", paths), checkOptions(options, [...ACCESS, "fresh"]));
    return Object.fromEntries(secrets.map((secret) => [secret.path, secret])) as Record<Path, Secret>;
  }

  /** Writes a new version, and returns its number. */
  async put(path: string, value: string | Uint8Array | Secret, options: PutOptions = {}): Promise<number> {
    checkOptions(options, [...ACCESS, "cas", "ttl"]);
    return (await this.#call<number>("put", path, options, toBytes(value)))[0];
  }

  /** Deletes all versions of a secret. `symbolon undelete` restores them. */
  async delete(path: string, options: AccessOptions = {}): Promise<void> {
    await this.#call("delete", path, checkOptions(options, [...ACCESS]));
  }

  /** Returns the paths in a folder. Those of subfolders end with a slash. */
  async list(folder = "", options: ListOptions = {}): Promise<string[]> {
    return (await this.#call<string[]>("list", folder, checkOptions(options, ["signal", "recursive"])))[0];
  }

  /** Sets a variable in `process.env` for each secret in a folder, and returns their names. */
  async loadEnv(folder: string, options: LoadEnvOptions = {}): Promise<string[]> {
    const { override = true, ...access } = checkOptions(options, [...ACCESS, "override"]);
    const [paths] = await this.#call<Record<string, string>>("settable_variables", folder, { signal: access.signal });
    const names = Object.keys(paths).filter((name) => override || process.env[name] === undefined);
    const secrets = await this.#read(
      names.map((name) => paths[name]!),
      access,
    );
    // No variable is set unless all can be.
    const values = secrets.map(toVariable);
    names.forEach((name, position) => (process.env[name] = values[position]));
    return names;
  }

  /** Gets a JWT that identifies this program to an audience. */
  async token(audience: string, options: AccessOptions = {}): Promise<Token> {
    checkOptions(options, [...ACCESS]);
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

  async #read(paths: string[], options: GetOptions): Promise<Secret[]> {
    const fields = { ...options, paths };
    const [versions, values] = await this.#call<number[]>("get", "", fields);
    return paths.map((path, position) => new Secret(path, versions[position], values[position]!));
  }

  #call<T>(operation: string, target: string, options: CallOptions, value?: Uint8Array): Promise<Outcome<T>> {
    const { signal, ...fields } = options;
    const request = { ...fields, operation, target: text("the first argument", target) };
    return dispatcher().call<T>(this.#session, request, signal, value);
  }
}

function toBytes(value: unknown): Uint8Array {
  if (value instanceof Secret) return value.exposeBytes();
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (typeof value !== "string") throw wrongType("value", value, "a string, a Uint8Array or a Secret");
  if (/\p{Surrogate}/u.test(value)) throw new UsageError("the value is not valid Unicode", "pass it as bytes");
  return Buffer.from(value);
}

function toVariable(secret: Secret): string {
  const value = secret.expose();
  if (value.includes("\0")) {
    throw new UsageError(`${secret.path} has a zero byte, so it cannot be a variable`, "move it to another folder");
  }
  return value;
}
