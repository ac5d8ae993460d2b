/** Checks the arguments of calls, for callers that have no type checker. No error quotes an argument. */

import { UsageError } from "./errors.cjs";
import { Secret } from "./secret.cjs";

export function wrongType(name: string, value: unknown, expected: string): UsageError {
  const type = value === null ? "null" : typeof value;
  return new UsageError(`${name} must be ${expected}, but has the type ${type}`, `pass ${expected}`);
}

export function text(name: string, value: unknown): string {
  if (typeof value !== "string") throw wrongType(name, value, "a string");
  return value;
}

export function texts(name: string, values: unknown): string[] {
  if (!Array.isArray(values)) throw wrongType(name, values, "an array of strings");
  return values.map((value) => text(`each item of ${name}`, value));
}

export function toBytes(value: unknown): Uint8Array {
  if (value instanceof Secret) return value.exposeBytes();
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (typeof value !== "string") throw wrongType("value", value, "a string, a Uint8Array or a Secret");
  if (/\p{Surrogate}/u.test(value)) throw new UsageError("the value is not valid Unicode", "pass it as bytes");
  return Buffer.from(value);
}

const SECONDS = ["a number of seconds", Number.isFinite] as const;
const INTEGER = ["an integer", Number.isSafeInteger] as const;
const STRING = ["a string", (value: unknown) => typeof value === "string"] as const;
const BOOLEAN = ["true or false", (value: unknown) => typeof value === "boolean"] as const;

/** What each option must be. */
const OPTIONS = {
  cache: ["an array of strings", (value: unknown) => Array.isArray(value) && value.every(STRING[1])],
  cas: INTEGER,
  context: STRING,
  endpoint: STRING,
  fresh: BOOLEAN,
  identity: STRING,
  offline: SECONDS,
  override: BOOLEAN,
  purpose: STRING,
  recursive: BOOLEAN,
  signal: ["an AbortSignal", (value: unknown) => value instanceof AbortSignal],
  skipMissing: BOOLEAN,
  timeout: SECONDS,
  ttl: SECONDS,
  version: INTEGER,
  versions: ["an array of integers", (value: unknown) => Array.isArray(value) && value.every(INTEGER[1])],
  wait: SECONDS,
} as const;

/**
 * Returns a plain copy of `options`, which must have only the `allowed` members. A misspelled `ttl` must not make a secret
 * permanent, and neither must one that is inherited or a getter.
 */
export function checkOptions<T extends object>(options: T, allowed: (keyof T & keyof typeof OPTIONS)[]): T {
  if (typeof options !== "object" || options === null) throw wrongType("options", options, "an object");
  if (Symbol.iterator in options || "then" in options || options instanceof Date) {
    throw new UsageError("options cannot be a list, a date or a promise", `use an object with ${allowed.join(", ")}`);
  }
  if (Object.keys(options).some((name) => !allowed.some((option) => option === name))) {
    throw new UsageError("one of the options is unknown", `use only ${allowed.join(", ")}`);
  }
  const copy: Record<string, unknown> = {};
  for (const name of allowed) {
    const [[expected, isValid], value] = [OPTIONS[name], options[name]];
    if (value === undefined || (name in Object.prototype && !hasOption(options, name))) continue;
    if (!isValid(value)) throw wrongType(name, value, expected);
    copy[name] = value;
  }
  return copy as T;
}

/** Returns whether `options` has or inherits `name`, other than from the prototype that all objects share. */
function hasOption(options: object, name: string): boolean {
  const parent: object | null = Object.getPrototypeOf(options);
  return Object.hasOwn(options, name) || (parent !== null && parent !== Object.prototype && hasOption(parent, name));
}

/** Returns the variables as strings. A program that has replaced `process.env` can have other values in it. */
export function environment(): Record<string, string> {
  const variables = Object.entries<unknown>(process.env);
  const isPrimitive = ([, value]: [string, unknown]) => ["string", "number", "boolean"].includes(typeof value);
  return Object.fromEntries(variables.filter(isPrimitive).map(([name, value]) => [name, String(value)]));
}
