/** Values that cannot be printed by accident. */

import { createHmac, randomBytes } from "node:crypto";
import { TextDecoder } from "node:util";

import { UsageError } from "./errors.cjs";

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

const FINGERPRINT = Symbol("fingerprint");
const fingerprintKey = randomBytes(32);

/** The property by which assertions such as `deepStrictEqual` tell two values apart. It means nothing outside this thread. */
const FINGERPRINT_PROPERTY = {
  enumerable: true,
  get(this: Secret): string | undefined {
    try {
      return createHmac("sha256", fingerprintKey).update(this.exposeBytes()).digest("base64url");
    } catch {
      // A copy that a logger has made has this property, but no value.
      return undefined;
    }
  },
};

/** A value, or the holder of one. */
export type SecretSource = string | Uint8Array | { expose(): Uint8Array };

/** A value that stays outside JavaScript's memory until you expose it. Logs and JSON show only its path. */
export class Secret {
  readonly path: string;
  /** The version that was read. Tokens and the credentials of leases have none. */
  readonly version: number | undefined;
  readonly #value: { expose(): Uint8Array };

  /** Creates a secret for a test. */
  constructor(value: string | Uint8Array);
  constructor(path: string, version: number | undefined, value: SecretSource);
  constructor(...parts: [string | Uint8Array] | [string, number | undefined, SecretSource]) {
    const [path, version, value] = parts.length === 1 ? ["test/secret", 1, parts[0]] : parts;
    this.path = path;
    this.version = version;
    this.#value = typeof value === "string" || ArrayBuffer.isView(value) ? { expose: () => Buffer.from(value) } : value;
    Object.defineProperty(this, FINGERPRINT, FINGERPRINT_PROPERTY);
  }

  /** Returns the value as text. */
  expose(): string {
    try {
      return decoder.decode(this.#value.expose());
    } catch {
      throw new UsageError(`the value of ${this.path} is not UTF-8 text`, "call exposeBytes()");
    }
  }

  /** Returns the value as it is stored, in a Buffer. */
  exposeBytes(): Uint8Array {
    return this.#value.expose();
  }

  /** Parses the value as JSON. The result is not protected. */
  json(): unknown {
    const text = this.expose();
    try {
      return JSON.parse(text.replace(/^\uFEFF/, ""));
    } catch {
      // That error quotes the value.
      throw new UsageError(`the value of ${this.path} is not JSON`, "call expose()");
    }
  }

  /** Throws, because a placeholder that is sent in place of a key would fail far from its cause. */
  toString(): never {
    throw new UsageError(`<${labelOf(this)}> cannot become part of a string`, "call expose() to get its value");
  }

  /** A program that receives this label, and then signs with it, must not get a key that others can guess. */
  toJSON(): string {
    return `<${labelOf(this)} #${randomBytes(16).toString("base64url")}>`;
  }

  /** @internal */
  [Symbol.for("nodejs.util.inspect.custom")](): string {
    return `<${labelOf(this)}>`;
  }
}

function labelOf({ path, version }: Secret): string {
  return `Secret ${path}${version === undefined ? "" : ` v${version}`}`;
}

/** A JWT. */
export class Token extends Secret {
  readonly subject: string;
  readonly expires: Date;

  /** Creates a token for a test. `claims.expires` is in seconds since 1970. */
  constructor(audience: string, claims: { subject: string; expires: number }, value: SecretSource) {
    super(`tokens/${audience}`, undefined, value);
    this.subject = claims.subject;
    this.expires = new Date(claims.expires * 1000);
  }
}
