/** Loads the native module, and declares its types. `src/lib.rs` implements them. */

import { join } from "node:path";

import { ConfigurationError, fromDescription } from "./errors.cjs";

export interface Value {
  expose(): Uint8Array;
  withScheme(scheme: string): Value;
}

export interface Session {
  getCached(path: string, purpose: string): [version: number, value: Value] | null;
  close(): void;
}

export interface Fake {
  install(): void;
  uninstall(): void;
  control(command: string, value?: Uint8Array): string;
}

export interface Scope {
  readonly socket: number;
  openSession(config: string): Session;
  createFake(): Fake;
  start(session: Session, request: string, value?: Uint8Array): number;
  take(): [id: number, outcome: string, values: Value[]][];
  takeNotices(): string[];
  cancel(id: number): void;
  leaseEnd(id: number): string | null;
  close(): void;
}

/** Loads the native module, and creates the scope of this thread. */
export function createScope(): Scope {
  const module = { exports: {} as { Scope: new () => Scope } };
  try {
    // Bundlers fail on a `require` of such a file, but ignore this call.
    process.dlopen(module, join(__dirname, "symbolon.node"));
  } catch (error) {
    const next =
      "if you use a bundler, leave this package out: esbuild --external:symbolon, or serverExternalPackages in Next.js. " +
      "Otherwise, build the package on this kind of machine";
    throw new ConfigurationError("symbolon's native module cannot be loaded", next, "SY0700", [String(error)]);
  }
  return checked(() => new module.exports.Scope());
}

/** Calls a native function, and throws its failure as one of our errors. */
export function checked<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    const { message } = error as Error;
    throw message.startsWith("{") ? fromDescription(JSON.parse(message)) : error;
  }
}
