//! Describes the versions of a secret.

use symbolon_wire::v1;

/// Returns the state of a secret's version: `destroyed`, `hidden`, `expired` or `live`. Expiry is judged by this
/// machine's clock, because users compare expiry times with that clock.
pub fn version_state(version: &v1::VersionInfo, now_ms: u64) -> &'static str {
    match version {
        version if version.destroyed => "destroyed",
        version if version.deleted => "hidden",
        version if version.expires_ms != 0 && version.expires_ms <= now_ms => "expired",
        _ => "live",
    }
}

/// Returns the name of the identity that wrote a version, or its id if the nodes do not know the name.
pub fn author(version: &v1::VersionInfo) -> String {
    match version.author_name.as_str() {
        "" => hex::encode(&version.author),
        name => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_past_its_time_to_live_is_shown_as_expired() {
        let version = |expires_ms, deleted| v1::VersionInfo {
            expires_ms,
            deleted,
            ..v1::VersionInfo::default()
        };
        assert_eq!(version_state(&version(0, false), 10), "live");
        assert_eq!(version_state(&version(11, false), 10), "live");
        assert_eq!(version_state(&version(10, false), 10), "expired");
        assert_eq!(version_state(&version(10, true), 10), "hidden");
        let destroyed = v1::VersionInfo {
            destroyed: true,
            ..version(10, true)
        };
        assert_eq!(version_state(&destroyed, 10), "destroyed");
    }
}
