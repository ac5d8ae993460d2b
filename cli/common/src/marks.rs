//! Names that one command writes into metadata or purposes, and that other commands look for.

/// The metadata key that marks a version of a secret as leaked, meaning that other people could have seen its value.
pub const LEAKED_KEY: &str = "leaked";

/// The metadata key that marks a leak. Its value is a version number: all earlier versions have leaked, and programs
/// that use them restart immediately.
pub const LEAKED_BEFORE_KEY: &str = "leaked_before";

/// The mark that `run --proxy` adds to the purpose of each read of a proxied key.
pub const PROXY_MARK: &str = "run --proxy";

/// The metadata key under which an import records which versions of a secret are copies from another cluster.
pub const IMPORTED_FROM_KEY: &str = "imported-from";

/// The metadata key that lists the hosts to which a project's files may send a proxied key.
pub const HOSTS_KEY: &str = "hosts";

/// The metadata key with which a secret names the rule set for the personal data that it gives access to.
pub const RULE_SET_KEY: &str = "data";
