//! The catalogue of error codes. A code is stable: it is never reused for another meaning. `docs/errors.md` lists them.

/// Exit codes of the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[expect(missing_docs, reason = "the names are the meaning")]
pub enum Exit {
    Ok = 0,
    Failure = 1,
    Usage = 2,
    LoginNeeded = 3,
    Denied = 4,
    ApprovalPending = 5,
    Unavailable = 6,
    NotFound = 7,
    Conflict = 8,
    VerificationFailed = 9,
    Timeout = 10,
    OutcomeUnknown = 11,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $number:literal, $exit:ident, $title:literal;)*) => {
        /// An error code: a number that never changes its meaning. It is displayed as `SY0403`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u32)]
        pub enum Code { $($(#[$doc])* $name = $number,)* }

        impl Code {
            /// All codes, in ascending order.
            pub const ALL: &'static [Code] = &[$(Code::$name,)*];

            /// Returns the code for a number from the wire.
            pub fn from_number(number: u32) -> Option<Self> {
                match number { $($number => Some(Self::$name),)* _ => None }
            }

            /// Returns the exit code that the command line uses for this error.
            pub fn exit(self) -> Exit {
                match self { $(Self::$name => Exit::$exit,)* }
            }

            /// Returns the one-line description for the error catalogue.
            pub fn title(self) -> &'static str {
                match self { $(Self::$name => $title,)* }
            }
        }
    };
}

codes! {
    /// The message does not parse, or a field has the wrong form.
    Malformed = 400, Usage, "malformed message or field";
    /// The connection's key belongs to no active principal.
    UnknownKey = 401, LoginNeeded, "identity not registered, expired, suspended, removed or rekeyed";
    /// A path or name does not match the grammar.
    BadPath = 402, Usage, "path or name outside the grammar";
    /// A policy forbids the request, or none permits it.
    Denied = 403, Denied, "denied by policy";
    /// The secret or version does not exist, or is deleted, destroyed or expired.
    NotFound = 404, NotFound, "no such secret or version";
    /// A value, message or set exceeds its size limit.
    TooLarge = 405, Usage, "larger than its limit";
    /// The message was made for another cluster.
    WrongCluster = 406, Usage, "made for another cluster";
    /// The node does not know the protocol, suite or message version.
    UnknownVersion = 407, Failure, "unknown protocol, suite or message version";
    /// A deadline passed before a response arrived.
    Timeout = 408, Timeout, "no answer in time";
    /// The object has a newer version than the command expects.
    Conflict = 409, Conflict, "version conflict";
    /// The command's nonce was already used for a different command.
    NonceReused = 410, Conflict, "the nonce was used for another command";
    /// The command has expired, or its expiry is too far in the future.
    Expired = 411, Failure, "the command's expiry has passed or lies too far ahead";
    /// A signature is missing, is invalid, or was made by a key that may not sign the message.
    BadSignature = 412, Denied, "signature missing, wrong, or by a key that may not sign this";
    /// Fewer operators signed than the roster requires.
    TooFewSignatures = 413, Denied, "fewer operator signatures than the roster asks for";
    /// The epoch or roster has changed.
    EpochChanged = 414, Conflict, "epoch or roster has changed";
    /// The dealing (a data key split into fragments) has a wrong count, size or scalar.
    BadDealing = 415, Failure, "the dealing has a wrong count, size or scalar";
    /// The sealing session is unknown, expired, used up, or belongs to another writer.
    BadSession = 416, Failure, "the sealing session is unknown, expired, used up, or another's";
    /// The id, name or key is already in use, or was used before.
    Exists = 417, Conflict, "the id, name or key exists or has existed";
    /// The policies do not parse or validate.
    BadPolicy = 418, Usage, "the policies do not parse or validate";
    /// The secret accepts only check-and-set writes, which state the expected previous version.
    CasRequired = 419, Usage, "the secret takes only writes that state the version they follow";
    /// A watch resumes from a log position so old that the nodes no longer have its changes.
    TooFarBehind = 420, Conflict, "the position lies further back than the nodes remember changes";
    /// The lease has ended because its database account was locked or removed.
    LeaseOver = 421, Failure, "the lease is over, or somebody else's";
    /// The request lacks approvals. A policy permits it once enough people approve.
    ApprovalMissing = 422, ApprovalPending, "an approval is missing";
    /// The principal has too many commands that have not expired yet.
    TooManyCommands = 429, Failure, "too many live commands of this principal";
    /// An internal failure of the node. Its log has the details.
    Internal = 500, Failure, "internal failure";
    /// The node is sealed: its HSM token is absent or refuses to work.
    Sealed = 503, Unavailable, "the node is sealed";
    /// The node could not catch up with the log in time.
    NotFresh = 504, Unavailable, "the node could not catch up with the log in time";
    /// The cluster has no leader, or too few nodes respond.
    NoQuorum = 505, Unavailable, "no leader, or too few nodes answer";
    /// The node has stopped serving because other nodes contradict its view of the log.
    Frozen = 506, Unavailable, "the node's log is contradicted by others; it has frozen itself";
    /// The disk or the audit log is full or failing.
    DiskFull = 507, Unavailable, "the disk or the audit log is full or failing";
    /// The node's own fragment of this version fails verification.
    NoValidFragment = 508, Unavailable, "the node holds no valid fragment of this version";
    /// The node is overloaded. The request can be retried.
    Overloaded = 509, Unavailable, "too much at once";
    /// The node's clock and the log time differ too much to determine what has expired.
    ClockApart = 510, Unavailable, "the node's clock and log time are too far apart";
    /// The node has booted but has not rejoined the cluster yet.
    Booting = 511, Unavailable, "the node has booted and does not take part yet";
    /// A newer boot of the same node has replaced this process.
    Superseded = 512, Unavailable, "a newer boot of the same node counts instead of this one";
    /// The command may or may not have been committed.
    OutcomeUnknown = 520, OutcomeUnknown, "the outcome is unknown; the same bytes may be sent again";
    /// The client cannot connect to any node.
    Unreachable = 521, Unavailable, "no node can be reached";
    /// No gateway of the database answers.
    NoGateway = 522, Unavailable, "no gateway can be reached";
    /// A node's certificate, boot statement or roster does not verify.
    NotTheNode = 600, VerificationFailed, "a node could not prove who it is";
    /// A node returned a wrong fragment, body or signature.
    NodeAtFault = 601, VerificationFailed, "a node returned something wrong";
    /// The author of a version split its data key into an invalid dealing.
    AuthorAtFault = 602, VerificationFailed, "the author's dealing does not open";
    /// An audit log does not verify.
    AuditBroken = 603, VerificationFailed, "an audit log does not verify";
    /// Two nodes show different histories.
    Diverged = 604, VerificationFailed, "two nodes show different histories";
    /// A problem with a file or setting on this machine.
    Local = 700, Failure, "a file or setting on this machine";
    /// The command line was used incorrectly.
    Usage = 701, Usage, "command-line usage";
}

impl std::fmt::Display for Code {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SY{:04}", *self as u32)
    }
}
