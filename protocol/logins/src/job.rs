//! Who a job is, by its token's claims and the rules of its issuer.

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_crypto::enc::{enc, sha256};
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1;

/// Longest value of a claim that says who a job is, bytes.
const WHO_BYTES_MAX: usize = 1024;
/// Longest name of a job, without its platform's, bytes.
const NAME_BYTES_MAX: usize = 256;
/// Longest text about a job's token in an audit entry, bytes.
pub const NOTE_BYTES_MAX: usize = 768;

/// A job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// The same for all jobs with equal identifying claims.
    pub id: PrincipalId,
    /// For people: `github:acme/shop`. Another owner may get this name later, so no right depends on it.
    pub name: String,
    /// Its permanent ids, as policies name them: `github:repository_id=1296269`.
    pub groups: Vec<String>,
    /// All claims of its token.
    pub claims: Arc<[(String, String)]>,
    /// The claims that audit entries show.
    pub note: String,
}

/// An identifying claim is missing or unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the claim '{0}', which identifies the job, is missing, empty or too long")]
pub struct Nameless(pub String);

impl Job {
    /// The job with these claims.
    ///
    /// # Errors
    /// [`Nameless`].
    pub fn of(issuer: &v1::SetIssuer, claims: BTreeMap<String, String>) -> Result<Self, Nameless> {
        let usable = |text: &&String| {
            !text.is_empty()
                && text.len() <= WHO_BYTES_MAX
                && !text.chars().any(|c| c.is_control() || c.is_whitespace())
        };
        let mut who = Vec::with_capacity(issuer.who.len());
        for name in &issuer.who {
            let value = claims.get(name).filter(usable).ok_or_else(|| Nameless(name.clone()))?;
            who.push((name.as_str(), value.as_str()));
        }
        // Jobs that outsiders can start have groups of their own, so a policy must name these explicitly.
        let by_outsiders = issuer
            .outside
            .iter()
            .any(|outside| claims.get(&outside.claim) == Some(&outside.text));
        #[cfg(feature = "sabotage")]
        let by_outsiders = by_outsiders && !symbolon_sabotage::Bug::OutsidersLetIn.on();
        let mut groups = Vec::with_capacity(2 * who.len());
        for (claim, value) in &who {
            groups.push(group(&issuer.name, claim, value, true));
            if !by_outsiders {
                groups.push(group(&issuer.name, claim, value, false));
            }
        }
        let fields: Vec<&[u8]> = [b"symbolon/v1/job", issuer.id.as_ref()]
            .into_iter()
            .chain(
                who.iter()
                    .flat_map(|(claim, value)| [claim.as_bytes(), value.as_bytes()]),
            )
            .collect();
        let mut id = [0; 16];
        id.copy_from_slice(sha256(&enc(&fields)).first_chunk::<16>().unwrap_or(&[0; 16]));
        let readable = claims.get(&issuer.named).filter(usable).map(String::as_str);
        let readable = readable.or(who.first().map(|(_, value)| *value)).unwrap_or_default();
        let noted = issuer.who.iter().chain(&issuer.noted);
        let noted = noted.filter_map(|claim| Some(format!("{claim}={}", claims.get(claim)?)));
        let note = noted.collect::<Vec<_>>().join(" ");
        let note: String = cut(&note, NOTE_BYTES_MAX).chars().filter(|c| !c.is_control()).collect();
        Ok(Self {
            id: PrincipalId(id),
            name: format!("{}:{}", issuer.name, cut(readable, NAME_BYTES_MAX)),
            groups,
            note,
            claims: claims.into_iter().collect(),
        })
    }
}

fn cut(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or_default()
}

/// Marks the groups of jobs that outsiders can start as well.
const BY_ANYONE: &str = ":by-anyone:";

/// Whether outsiders can start the job with these groups.
#[must_use]
pub fn is_by_outsiders(groups: &[String]) -> bool {
    groups.iter().all(|group| group.contains(BY_ANYONE))
}

/// The group, as policies name it, of all jobs with this claim. Jobs that outsiders can start are only in the groups marked
/// for them.
#[must_use]
pub fn group(issuer: &str, claim: &str, value: &str, also_by_outsiders: bool) -> String {
    match also_by_outsiders {
        true => format!("{issuer}{BY_ANYONE}{claim}={value}"),
        false => format!("{issuer}:{claim}={value}"),
    }
}
