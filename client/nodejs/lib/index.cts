/**
 * Reads secrets from a Symbolon cluster, with the settings and the identity of the `symbolon` command.
 *
 *     const key = await get("prod/stripe/key");
 *
 * Importing this package connects to nothing; the first call does.
 */

import { Client, type GetManyOptions } from "./client.cjs";

export * from "./client.cjs";
export {
  ApprovalPending,
  ConfigurationError,
  Conflict,
  Denied,
  LoginNeeded,
  NotFound,
  OutcomeUnknown,
  SymbolonError,
  Timeout,
  Unavailable,
  UsageError,
  VerificationFailed,
} from "./errors.cjs";
export { type Change, Lease, Watch } from "./resources.cjs";
export { Secret, type SecretSource, Token } from "./secret.cjs";

let instance: Client | undefined;

/** Returns the client with the default settings. The first call that no fake answers reads those. */
function defaultClient(): Client {
  if (process.env.SYMBOLON_FAKE_CLUSTERS) return instance ?? new Client();
  return (instance ??= new Client());
}

/** Reads a secret, or with `PATH#PART` one part of it. */
export const get: Client["get"] = async (path, options) => defaultClient().get(path, options);
/** Reads several secrets concurrently, and returns them by path. It fails if one of them does. */
export const getMany: Client["getMany"] = async (paths: readonly string[], options?: GetManyOptions) =>
  defaultClient().getMany(paths, options);
/** Writes a new version, and returns its number. */
export const put: Client["put"] = async (path, value, options) => defaultClient().put(path, value, options);
/** Deletes all versions of a secret. `undelete` restores them. */
export const remove: Client["delete"] = async (path, options) => defaultClient().delete(path, options);
export { remove as delete };
/** Restores deleted versions of a secret. */
export const undelete: Client["undelete"] = async (path, options) => defaultClient().undelete(path, options);
/** Returns a secret's metadata. It reads no value. */
export const metadata: Client["metadata"] = async (path, options) => defaultClient().metadata(path, options);
/** Sets these metadata entries, and removes those that are `null`. Metadata is not encrypted. */
export const setMetadata: Client["setMetadata"] = async (path, entries, options) =>
  defaultClient().setMetadata(path, entries, options);
/** Returns a secret's versions, oldest first. It reads no value. */
export const history: Client["history"] = async (path, options) => defaultClient().history(path, options);
/** Returns the paths in a folder. Those of subfolders end with a slash. */
export const list: Client["list"] = async (folder, options) => defaultClient().list(folder, options);
/** Sets a variable in `process.env` for each secret in a folder, and returns their names. */
export const loadEnv: Client["loadEnv"] = async (folder, options) => defaultClient().loadEnv(folder, options);
/** Sets the variables of a .env file, in which `symbolon:PATH` stands for a secret, and returns their names. */
export const loadEnvFile: Client["loadEnvFile"] = async (file, options) => defaultClient().loadEnvFile(file, options);
/** Replaces each `symbolon:PATH` in `process.env` with that secret, and returns the names of those variables. */
export const resolveEnv: Client["resolveEnv"] = async (options) => defaultClient().resolveEnv(options);
/** Gets a JWT that identifies this program to an audience. */
export const token: Client["token"] = async (audience, options) => defaultClient().token(audience, options);
/** Starts watching a secret, or with a trailing slash, everything below a folder. */
export const watch: Client["watch"] = async (path, options) => defaultClient().watch(path, options);
/** Gets a temporary database account for a role such as `main/orders`. */
export const lease: Client["lease"] = async (role, options) => defaultClient().lease(role, options);
