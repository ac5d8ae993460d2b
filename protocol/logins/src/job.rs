//! The identity of a job, derived from its OIDC token's claims and its issuer's configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_crypto::enc::{enc, sha256};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1;

/// Maximum length in bytes of the value of a claim that identifies a job.
const IDENTITY_CLAIM_BYTES_MAX: usize = 1024;
/// Maximum length in bytes of a job's name, without its issuer's name.
const NAME_BYTES_MAX: usize = 256;
/// Maximum length in bytes of the summary of a job's claims in an audit entry.
pub const NOTE_BYTES_MAX: usize = 768;

/// A job, such as a CI run, as identified by its OIDC token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The job's principal id, which is the same for all jobs with equal identifying claims.
    pub id: PrincipalId,
    /// A display name such as `github:acme/shop`. No permission depends on it, because the name may later belong to
    /// someone else at the OIDC issuer.
    pub name: String,
    /// The groups to which the job belongs, as policies name them. Each is built from a permanent id in the job's OIDC
    /// token, such as `github:repository_id=1296269`.
    pub groups: Vec<String>,
    /// All claims of the job's OIDC token, as names and values.
    pub claims: Arc<[(String, String)]>,
    /// The summary of the job's claims for audit entries, as `claim=value` pairs separated by spaces.
    pub audit_note: String,
}

/// The error for an OIDC token in which a claim that identifies the job is missing or unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the claim '{0}', which identifies the job, is missing, empty or too long")]
pub struct MissingIdentityClaim(pub String);

impl Job {
    /// Derives a job's identity from its token's claims.
    ///
    /// # Errors
    /// [`MissingIdentityClaim`].
    pub fn from_claims(issuer: &v1::SetIssuer, claims: BTreeMap<String, String>) -> Result<Self, MissingIdentityClaim> {
        let is_usable = |text: &&String| {
            !text.is_empty()
                && text.len() <= IDENTITY_CLAIM_BYTES_MAX
                && !text.chars().any(|c| c.is_control() || c.is_whitespace())
        };
        let mut identity_claims = Vec::with_capacity(issuer.who.len());
        for name in &issuer.who {
            let value = claims
                .get(name)
                .filter(is_usable)
                .ok_or_else(|| MissingIdentityClaim(name.clone()))?;
            identity_claims.push((name.as_str(), value.as_str()));
        }
        // Jobs that outside contributors can start have separate groups, which a policy must name explicitly.
        let open_to_outsiders = issuer
            .outside
            .iter()
            .any(|condition| claims.get(&condition.claim) == Some(&condition.text));
        #[cfg(feature = "sabotage")]
        let open_to_outsiders = open_to_outsiders && !symbolon_sabotage::Bug::OutsidersLetIn.on();
        let mut groups = Vec::with_capacity(2 * identity_claims.len());
        for (claim, value) in &identity_claims {
            groups.push(group_name(&issuer.name, claim, value, true));
            if !open_to_outsiders {
                groups.push(group_name(&issuer.name, claim, value, false));
            }
        }

        // The principal id is a hash of the issuer's id and the identifying claims.
        let fields: Vec<&[u8]> = [b"symbolon/v1/job", issuer.id.as_ref()]
            .into_iter()
            .chain(
                identity_claims
                    .iter()
                    .flat_map(|(claim, value)| [claim.as_bytes(), value.as_bytes()]),
            )
            .collect();
        let mut id = [0; 16];
        id.copy_from_slice(sha256(&enc(&fields)).first_chunk::<16>().unwrap_or(&[0; 16]));

        let display_name = claims.get(&issuer.named).filter(is_usable).map(String::as_str);
        let display_name = display_name
            .or(identity_claims.first().map(|(_, value)| *value))
            .unwrap_or_default();
        let audit_claims = issuer.who.iter().chain(&issuer.noted);
        let audit_claims = audit_claims.filter_map(|claim| Some(format!("{claim}={}", claims.get(claim)?)));
        let note = audit_claims.collect::<Vec<_>>().join(" ");
        let note: String = truncate_text(&note, NOTE_BYTES_MAX)
            .chars()
            .filter(|c| !c.is_control())
            .collect();
        Ok(Self {
            id: PrincipalId(id),
            name: format!("{}:{}", issuer.name, truncate_text(display_name, NAME_BYTES_MAX)),
            groups,
            audit_note: note,
            claims: claims.into_iter().collect(),
        })
    }
}

fn truncate_text(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or_default()
}

/// The marker in the name of a group of CI jobs that shows that the group also includes jobs started by outside
/// contributors.
const OUTSIDE_CONTRIBUTOR_MARKER: &str = ":by-anyone:";

/// Returns whether a job's policy groups mark it as one that outside contributors can start.
#[must_use]
pub fn is_open_to_outside_contributors(groups: &[String]) -> bool {
    groups.iter().all(|group| group.contains(OUTSIDE_CONTRIBUTOR_MARKER))
}

/// Returns the name, as policies use it, of the group of all jobs whose `claim` has `value`. If `include_outsiders` is
/// set, the group also includes jobs that outside contributors can start. Such jobs are in no other groups.
#[must_use]
pub fn group_name(issuer: &str, claim: &str, value: &str, include_outsiders: bool) -> String {
    match include_outsiders {
        true => format!("{issuer}{OUTSIDE_CONTRIBUTOR_MARKER}{claim}={value}"),
        false => format!("{issuer}:{claim}={value}"),
    }
}
