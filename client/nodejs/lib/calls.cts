/**
 * Starts calls on the native thread, and settles their promises.
 *
 * The native code never calls JavaScript. It makes a socket readable instead, so a worker can end at any moment.
 */

import { Socket } from "node:net";

import { fromDescription } from "./errors.cjs";
import { checked, createScope, type Scope, type Session, type Value } from "./native.cjs";

/** The result of a call, and the values that belong to it. */
export type Outcome<T> = [result: T, values: Value[]];

class Dispatcher {
  readonly scope: Scope = createScope();
  readonly #socket = new Socket({ fd: this.scope.socket, readable: true, writable: false });
  readonly #pending = new Map<number, (outcome: string, values: Value[]) => void>();

  constructor() {
    this.#socket.on("data", () => this.#deliver()).unref();
    // `process.exit` skips the native module's own cleanup. A listener that calls it also skips the later listeners.
    process.prependOnceListener("exit", () => {
      this.scope.close();
      this.scope.takeNotices().forEach((notice) => console.warn(`symbolon: ${notice}`));
    });
  }

  call<T>(session: Session, request: object, signal?: AbortSignal, value?: Uint8Array): Promise<Outcome<T>> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const id = checked(() => this.scope.start(session, JSON.stringify(request), value));
      const abort = () => {
        this.#forget(id);
        this.scope.cancel(id);
        reject(signal?.reason);
      };
      signal?.addEventListener("abort", abort, { once: true });
      // Only a pending call keeps the process alive.
      this.#socket.ref();
      this.#pending.set(id, (outcome, values) => {
        this.#forget(id);
        signal?.removeEventListener("abort", abort);
        const { ok, error } = JSON.parse(outcome);
        return error ? reject(fromDescription(error)) : resolve([ok, values]);
      });
    });
  }

  #forget(id: number): void {
    this.#pending.delete(id);
    if (this.#pending.size === 0) this.#socket.unref();
  }

  #deliver(): void {
    this.scope.takeNotices().forEach((notice) => process.emitWarning(notice, "SymbolonWarning"));
    for (const [id, outcome, values] of this.scope.take()) this.#pending.get(id)?.(outcome, values);
  }
}

let instance: Dispatcher | undefined;

/** Returns this thread's dispatcher. The first call loads the native module. */
export function dispatcher(): Dispatcher {
  return (instance ??= new Dispatcher());
}
