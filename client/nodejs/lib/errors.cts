/** The errors of all calls. None of them contains a secret's value. */

/** The base of all errors. `code` is stable, and `symbolon explain CODE` describes it. */
export class SymbolonError extends Error {
  override name = "SymbolonError";
  /** @internal */
  static readonly defaultCode: string = "SY0701";

  constructor(
    problem: string = new.target.name,
    /** What to do about it. */
    readonly next: string = `symbolon explain ${new.target.defaultCode}`,
    readonly code: string = new.target.defaultCode,
    readonly reasons: readonly string[] = [],
  ) {
    super(`${problem} [${code}]${reasons.map((reason) => `\n  because  ${reason}`).join("")}\n  next     ${next}`);
  }
}

/** An argument is wrong, or a value is used in a way that does not suit it. */
export class UsageError extends SymbolonError {
  override name = "UsageError";
}

/** A setting or a file of this machine is missing or wrong. */
export class ConfigurationError extends SymbolonError {
  override name = "ConfigurationError";
  /** @internal */
  static override readonly defaultCode = "SY0700";
}

/** The nodes do not accept this identity. */
export class LoginNeeded extends SymbolonError {
  override name = "LoginNeeded";
  /** @internal */
  static override readonly defaultCode = "SY0401";
}

/** The policies do not allow the call. */
export class Denied extends SymbolonError {
  override name = "Denied";
  /** @internal */
  static override readonly defaultCode = "SY0403";
}

/** The call needs an approval that nobody has given yet. */
export class ApprovalPending extends SymbolonError {
  override name = "ApprovalPending";
  /** @internal */
  static override readonly defaultCode = "SY0422";
}

/** Too few nodes answer, or they are sealed. */
export class Unavailable extends SymbolonError {
  override name = "Unavailable";
  /** @internal */
  static override readonly defaultCode = "SY0505";
}

/** The secret, version, audience or role does not exist. */
export class NotFound extends SymbolonError {
  override name = "NotFound";
  /** @internal */
  static override readonly defaultCode = "SY0404";
}

/** The secret has another version than the write expected. */
export class Conflict extends SymbolonError {
  override name = "Conflict";
  /** @internal */
  static override readonly defaultCode = "SY0409";
}

/** An answer did not verify, so a node or the network cannot be trusted. */
export class VerificationFailed extends SymbolonError {
  override name = "VerificationFailed";
  /** @internal */
  static override readonly defaultCode = "SY0601";
}

/** The call did not finish in time. */
export class Timeout extends SymbolonError {
  override name = "Timeout";
  /** @internal */
  static override readonly defaultCode = "SY0408";
}

/** A change may or may not have been applied. */
export class OutcomeUnknown extends SymbolonError {
  override name = "OutcomeUnknown";
  /** @internal */
  static override readonly defaultCode = "SY0520";
}

const CLASSES: Record<string, typeof SymbolonError> = {
  UsageError,
  ConfigurationError,
  LoginNeeded,
  Denied,
  ApprovalPending,
  Unavailable,
  NotFound,
  Conflict,
  VerificationFailed,
  Timeout,
  OutcomeUnknown,
};

/** @internal */
export interface ErrorDescription {
  kind: string;
  code: string;
  message: string;
  reasons: string[];
  next: string;
}

/** @internal */
export function fromDescription({ kind, message, next, code, reasons }: ErrorDescription): SymbolonError {
  return new (CLASSES[kind] ?? SymbolonError)(message, next, code, reasons);
}
