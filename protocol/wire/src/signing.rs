//! The limits and validity rules of signing keys and token audiences (docs/specs/signing.md).
//!
//! Clients check their input with these rules before they change anything, and nodes check again when they apply the
//! command. The error messages therefore become replicated state, and changing one needs a new feature level.

use std::ops::RangeInclusive;

use symbolon_crypto::threshold_rsa::{BadKey, PublicKey};

use crate::path::Path;
use crate::{jwt, v1};

/// The `usage` of the keys that sign tokens.
pub const USAGE_TOKENS: u32 = 1;
/// The length in bytes of the modulus of a key that signs tokens (RSA-2048).
pub const TOKEN_MODULUS_BYTES: usize = 256;
/// The maximum number of published keys of one usage.
pub const PUBLISHED_KEYS_MAX: usize = 4;
/// The maximum number of audiences.
pub const AUDIENCES_MAX: usize = 256;
/// The lifetimes in seconds that an audience may give its tokens. Azure's libraries reread a token file only every ten
/// minutes, and Anthropic accepts at most an hour.
pub const TOKEN_LIFETIMES_S: RangeInclusive<u32> = 15 * 60..=60 * 60;
/// The maximum age in seconds of a token's start (`iat`) when a node signs it.
pub const START_AGE_S_MAX: u64 = 180;
/// The folder in which policies find the audiences.
pub const TOKENS_FOLDER: &str = "tokens";

/// The maximum length in bytes of an issuer URL, a trust domain, an `aud`, a platform or a target.
const SETTING_BYTES_MAX: usize = 255;

/// The reason why a setting of the token issuer or of an audience is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadSetting {
    /// The issuer URL uses neither HTTPS nor a loopback address.
    #[error("the issuer URL must begin with https://; http:// is allowed only for localhost and 127.0.0.1")]
    IssuerScheme,
    /// The issuer URL has no valid host or port.
    #[error("the issuer URL needs a host name in lower case, without a user, and optionally a port")]
    IssuerHost,
    /// The issuer URL has an invalid path, or something after it.
    #[error("the issuer URL must not end with /, and its path may have only letters, digits and . _ ~ -")]
    IssuerPath,
    /// The trust domain is not one that SPIFFE allows.
    #[error("a trust domain has only lower-case letters, digits and . _ -")]
    TrustDomain,
    /// The audience's name is not one segment of a path.
    #[error("an audience's name has only lower-case letters, digits and . _ -, like one segment of a path")]
    AudienceName,
    /// A text is empty, too long, or has other characters than printable ASCII.
    #[error("the {0} must have 1 to {SETTING_BYTES_MAX} printable ASCII characters, without spaces")]
    Text(&'static str),
    /// The `aud` is one that logins to Symbolon use.
    #[error("an aud must not begin with 'symbolon:', because such tokens could log in to a cluster")]
    ReservedAud,
    /// The lifetime is not one of [`TOKEN_LIFETIMES_S`].
    #[error("a token's lifetime must be from 15 to 60 minutes")]
    Lifetime,
    /// The audience is for people, and belongs to a platform.
    #[error("a platform ignores the act claim, so it would mistake an agent for the person")]
    PlatformForPeople,
}

/// Returns the path under which policies, approvals and suspensions know the audience `name`.
#[must_use]
pub fn token_path(name: &str) -> String {
    format!("{TOKENS_FOLDER}/{name}")
}

/// Returns the SPIFFE ID of the job with this principal id.
#[must_use]
pub fn job_spiffe_id(trust_domain: &str, job_id: &[u8; 16]) -> String {
    format!("spiffe://{trust_domain}/job/{}", hex::encode(job_id))
}

/// Checks an issuer URL. Verifiers compare it byte for byte and append paths to it, so only one spelling is accepted.
///
/// # Errors
/// [`BadSetting`].
pub fn check_issuer(url: &str) -> Result<(), BadSetting> {
    check_text("issuer URL", url)?;
    let (scheme, rest) = url.split_once("://").ok_or(BadSetting::IssuerScheme)?;
    let mut segments = rest.split('/');
    let authority = segments.next().unwrap_or_default();
    let (host, port) = authority.split_once(':').unwrap_or((authority, "443"));
    let is_loopback = matches!(host, "localhost" | "127.0.0.1");
    if scheme != "https" && !(scheme == "http" && is_loopback) {
        return Err(BadSetting::IssuerScheme);
    }
    let is_port = port.starts_with(|digit| matches!(digit, '1'..='9')) && port.parse::<u16>().is_ok();
    if !is_port || !host.split('.').all(|label| is_lower_case_name(label, "-")) {
        return Err(BadSetting::IssuerHost);
    }
    let is_segment =
        |segment: &str| !matches!(segment, "." | "..") && is_lower_case_name(&segment.to_ascii_lowercase(), "._~-");
    segments.all(is_segment).then_some(()).ok_or(BadSetting::IssuerPath)
}

/// Checks the name of a SPIFFE trust domain.
///
/// # Errors
/// [`BadSetting`].
pub fn check_trust_domain(name: &str) -> Result<(), BadSetting> {
    check_text("trust domain", name)?;
    is_lower_case_name(name, "._-")
        .then_some(())
        .ok_or(BadSetting::TrustDomain)
}

/// Checks the name of an audience.
///
/// # Errors
/// [`BadSetting::AudienceName`].
pub fn check_audience_name(name: &str) -> Result<(), BadSetting> {
    let is_valid = is_lower_case_name(name, "._-") && Path::parse(&token_path(name)).is_ok();
    is_valid.then_some(()).ok_or(BadSetting::AudienceName)
}

fn is_lower_case_name(text: &str, punctuation: &str) -> bool {
    let is_allowed = |letter: char| matches!(letter, 'a'..='z' | '0'..='9') || punctuation.contains(letter);
    !text.is_empty() && text.chars().all(is_allowed)
}

fn check_text(field: &'static str, text: &str) -> Result<(), BadSetting> {
    let is_valid = (1..=SETTING_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then_some(()).ok_or(BadSetting::Text(field))
}

impl v1::Audience {
    /// Describes the audience's settings in one line, for signers and auditors.
    #[must_use]
    pub fn describe(&self) -> String {
        let delegation = if self.for_people {
            "; agents may act for people"
        } else {
            ""
        };
        let settings = format!("aud {}; lifetime {} s{delegation}", self.aud, self.lifetime_s);
        match self.platform.is_empty() {
            true => settings,
            false => format!("{settings}; {} {}", self.platform, self.target),
        }
    }

    /// Checks all settings of the audience.
    ///
    /// # Errors
    /// [`BadSetting`].
    pub fn check(&self) -> Result<(), BadSetting> {
        check_audience_name(&self.name)?;
        check_text("aud", &self.aud)?;
        if self.aud.starts_with("symbolon:") {
            return Err(BadSetting::ReservedAud);
        }
        if !TOKEN_LIFETIMES_S.contains(&self.lifetime_s) {
            return Err(BadSetting::Lifetime);
        }
        if !(self.platform.is_empty() && self.target.is_empty()) {
            check_text("platform", &self.platform)?;
            check_text("platform's target", &self.target)?;
            if self.for_people {
                return Err(BadSetting::PlatformForPeople);
            }
        }
        Ok(())
    }
}

impl v1::SetSigningKeys {
    /// Describes the change in one line, for signers and auditors.
    #[must_use]
    pub fn describe(&self) -> String {
        let published: Vec<String> = self.published.iter().map(|id| jwt::format_key_id(id)).collect();
        format!(
            "signs with {}; publishes {}; issuer {}; trust domain {}",
            jwt::format_key_id(&self.signing),
            published.join(", "),
            self.issuer,
            self.trust_domain
        )
    }
}

impl v1::ThresholdKey {
    /// Converts the message into a key with which signatures can be made and combined.
    ///
    /// # Errors
    /// [`BadKey`].
    pub fn parse(&self) -> Result<PublicKey, BadKey> {
        let share_count = u16::try_from(self.seats.len()).map_err(|_| BadKey::Threshold)?;
        let threshold = u16::try_from(self.threshold).map_err(|_| BadKey::Threshold)?;
        PublicKey::new(&self.modulus, share_count, threshold)
    }

    /// Returns the position, from 1, of the share that the node in `seat` holds.
    #[must_use]
    pub fn position(&self, seat: u16) -> Option<u16> {
        let mut positions = (1..=u16::MAX).zip(&self.seats);
        positions.find_map(|(position, holder)| (*holder == u32::from(seat)).then_some(position))
    }
}

impl v1::Authority {
    /// Returns the key with this id.
    #[must_use]
    pub fn key(&self, id: &[u8]) -> Option<&v1::AuthorityKey> {
        self.keys.iter().find(|key| key.id == id)
    }

    /// Returns the key that signs, or `None` before operators have published one.
    #[must_use]
    pub fn signing_key(&self) -> Option<&v1::AuthorityKey> {
        self.key(&self.signing)
    }
}
