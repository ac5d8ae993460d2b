//! All limits of this crate, each with its reason. Input that exceeds a limit is rejected, never truncated.

/// The highest risk score of a request. The score is the sum of the `@points` of matching policies, capped at this
/// value.
pub const RISK_MAX: u32 = 100;

/// Maximum number of source files in one policy set. People edit these files, and nobody reviews more than a thousand
/// of them.
pub const SOURCES_MAX: usize = 1_024;

/// Maximum size of one policy source file, in bytes. It must fit into one log entry, and reviewers must read it.
pub const SOURCE_BYTES_MAX: usize = 256 * 1024;

/// Maximum total size of all policy source files, in bytes. Every node keeps them in its replicated state, and checks
/// all of them when it starts. Cedar's validation takes up to 1.5 µs a byte, so a few seconds at most.
pub const SET_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Maximum number of policies in one set. Each takes about 5 KiB of memory and 0.3 ms to check. A larger set does not
/// slow down decisions.
pub const POLICIES_MAX: usize = 10_000;

/// Maximum length in bytes of a policy source file's name, which is a path such as `policies/billing.cedar`.
pub const SOURCE_NAME_BYTES_MAX: usize = 256;

/// Maximum length in bytes of a policy's `@id`, which people type and read in one line of an explanation.
pub const POLICY_ID_BYTES_MAX: usize = 128;

/// Maximum length in bytes of a policy's `@note`, which ends one line of an explanation.
pub const POLICY_NOTE_BYTES_MAX: usize = 256;

/// Maximum nesting depth of brackets in one policy. Cedar's parser, printer and validator recurse over them.
pub const NESTING_MAX: usize = 32;

/// Maximum depth of a policy's expression as `scan` measures it. Cedar's own tree is at most about twice as deep.
///
/// Cedar's evaluator fails when less than 100 KiB of stack remain. That must not happen: two nodes with different stack
/// sizes would decide differently. A test checks and evaluates the deepest policies on `STACK_BYTES_MIN`.
pub const DEPTH_MAX: usize = 64;

/// Minimum free stack space, in bytes, of a thread that compiles or evaluates policies. Threads have 2 MiB by default.
pub const STACK_BYTES_MIN: usize = 512 * 1024;

/// Maximum number of problems that one compile error lists. After a hundred, people fix some and try again.
pub const PROBLEMS_MAX: usize = 100;

/// Maximum length in bytes of a principal's, group's or tenant's name: the longest SPIFFE ID (SPIFFE-ID section 2.4
/// allows 2,048).
pub const NAME_BYTES_MAX: usize = 2_048;

/// Maximum length of a path, in bytes. This limits the cost of a decision; callers have already enforced the path
/// grammar.
pub const PATH_BYTES_MAX: usize = 1_024;

/// Maximum number of segments in the path of a secret or folder. Each adds a parent folder, which a decision must look
/// up and build as a Cedar entity.
pub const PATH_SEGMENTS_MAX: usize = 64;

/// Maximum number of groups of one principal. A decision must look up each group and build it as a Cedar entity.
pub const GROUPS_MAX: usize = 64;

/// Maximum number of near misses (policies that almost matched) that are listed when no policy permits a request.
/// People would not read more.
pub const NEAREST_MAX: usize = 3;

/// Maximum number of policies that are examined to find near misses, so that denying a request costs about as much as
/// allowing it.
pub const NEAREST_SCAN_MAX: usize = 64;

const _: () = assert!(SOURCE_BYTES_MAX <= SET_BYTES_MAX);
const _: () = assert!(NESTING_MAX <= DEPTH_MAX);
const _: () = assert!(NEAREST_MAX <= NEAREST_SCAN_MAX);
