/** Watches and leases, which stay open after the call that has made them. */

/// <reference lib="esnext.disposable" preserve="true" />

import { text } from "./arguments.cjs";
import { dispatcher } from "./calls.cjs";
import { fromDescription, type SymbolonError } from "./errors.cjs";
import { checked, type Session, type Value } from "./native.cjs";
import { Secret } from "./secret.cjs";

/** What has happened to a watched secret. It has no value. */
export interface Change {
  path: string;
  /** `put`, `delete`, `undelete`, `destroy` or `metadata`. */
  kind: string;
  versions: number[];
  /** The change's position in the cluster's log. */
  index: number;
}

const abandonedWatches = new FinalizationRegistry((id: number) => dispatcher().scope.cancel(id));

/** The changes since the watch was started. Leaving a `for await` loop closes it. */
export class Watch implements AsyncIterableIterator<Change>, Disposable {
  readonly #session: Session;
  readonly #id: number;
  readonly #signal: AbortSignal | undefined;
  #lastIndex = 0;
  #previous: Promise<unknown> = Promise.resolve();

  /** @internal */
  constructor(session: Session, id: number, signal: AbortSignal | undefined) {
    this.#session = session;
    this.#id = id;
    this.#signal = signal;
    abandonedWatches.register(this, id);
  }

  /** Waits for the next change. Calls that overlap get consecutive changes. */
  next(): Promise<IteratorResult<Change, undefined>> {
    const receive = () => this.#receive();
    return (this.#previous = this.#previous.then(receive, receive));
  }

  async #receive(): Promise<IteratorResult<Change, undefined>> {
    const request = { operation: "next_change", resource: this.#id, after: this.#lastIndex };
    try {
      const [change] = await dispatcher().call<Change | null>(this.#session, request, this.#signal);
      this.#lastIndex = change?.index ?? this.#lastIndex;
      return change ? { done: false, value: change } : { done: true, value: undefined };
    } catch (error) {
      this.close();
      throw error;
    }
  }

  async return(): Promise<IteratorResult<Change, undefined>> {
    this.close();
    return { done: true, value: undefined };
  }

  /** Ends the watch, and with it the loop that iterates over it. */
  close(): void {
    dispatcher().scope.cancel(this.#id);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

/** @internal */
export interface LeaseFields {
  id: number;
  user: string;
  host: string;
  port: number;
  database: string;
  caFile: string | null;
}

/** A database account that renews itself, until its block, its thread or the permission ends. */
export class Lease implements AsyncDisposable {
  readonly role: string;
  readonly user: string;
  readonly password: Secret;
  readonly host: string;
  readonly port: number;
  readonly database: string;
  /** The file with the CA certificates that verify the database, if that uses TLS. */
  readonly caFile: string | undefined;
  readonly #session: Session;
  readonly #id: number;
  readonly #url: Value;
  #end: SymbolonError | undefined;

  /** @internal */
  constructor(session: Session, role: string, fields: LeaseFields, [password, url]: [Value, Value]) {
    this.role = role;
    this.user = fields.user;
    this.password = new Secret(`leases/${role}#password`, undefined, password);
    this.host = fields.host;
    this.port = fields.port;
    this.database = fields.database;
    this.caFile = fields.caFile ?? undefined;
    this.#session = session;
    this.#id = fields.id;
    this.#url = url;
  }

  /** Returns the credentials and the address as a URL, optionally with another scheme. */
  url(scheme?: string): Secret {
    const value = scheme === undefined ? this.#url : checked(() => this.#url.withScheme(text("scheme", scheme)));
    return new Secret(`leases/${this.role}#url`, undefined, value);
  }

  /** Why the lease has ended, or `undefined` while it lasts. */
  get ended(): SymbolonError | undefined {
    const description = dispatcher().scope.leaseEnd(this.#id);
    return description ? fromDescription(JSON.parse(description)) : this.#end;
  }

  /** Locks the account, and closes its sessions. If that fails, another call or the exit tries again. */
  async end(): Promise<void> {
    await dispatcher().call(this.#session, { operation: "end_lease", resource: this.#id });
    this.#end = this.ended;
    dispatcher().scope.cancel(this.#id);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.end();
  }
}
