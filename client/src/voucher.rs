//! A voucher shows a third party that the cluster has just let its holder read a secret, for a stated purpose. It consists of
//! the receipts of t nodes and the audit entries that they signed for (docs/contributing/design/leases.md).

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use futures::future::try_join_all;
use symbolon_crypto::merkle::leaf_hash;
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, audit, v1};
use tokio::time::Instant;

use crate::audit::SignedReply;
use crate::client::Client;
use crate::error::Error;
use crate::limits::DURABLE_WITHIN;
use crate::read::{Opened, Receipt};

/// The maximum size of a [`Voucher`] (proof that a secret was read) as text, in bytes.
pub const VOUCHER_BYTES_MAX: usize = 64 * 1024;
/// The pause between two requests for an audit entry that a node has buffered but not written yet.
const ENTRY_POLL_INTERVAL: Duration = Duration::from_millis(15);

/// Builds the purpose text of a read: the user's description (`words`), then a tag (`mark`) in brackets, as in
/// `nightly [lease k3v7xw2mqa]`. The description is truncated if the result would be too long.
#[must_use]
pub fn marked(words: &str, mark: &str) -> String {
    let kept_len = words.floor_char_boundary(TEXT_BYTES_MAX.saturating_sub(mark.len() + " []".len()));
    let words = words.get(..kept_len).unwrap_or_default();
    format!("{words} [{mark}]").trim_start().to_owned()
}

/// Proof that the cluster allowed a principal to read a secret. It holds the signed receipt and the audit entry of each
/// node that took part in the read. Anybody who has a voucher can present it, so it is never printed.
pub struct Voucher(Vec<(SignedReply, Bytes)>);

impl fmt::Debug for Voucher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Voucher")
    }
}

/// The facts that a valid [`Voucher`] (proof that a secret was read) establishes: who read the secret, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Vouched {
    /// The id of the principal that was allowed to read the path, according to the voucher.
    pub principal: Bytes,
    /// The reader's name.
    pub name: String,
    /// The fingerprint of the reader's key.
    pub key: Bytes,
    /// The log time of the read, in milliseconds since 1970. It is the earliest time in the nodes' audit entries.
    pub at_ms: u64,
}

/// The reason why a [`Voucher`] (proof that a secret was read) is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadVoucher {
    /// The voucher does not parse.
    #[error("the request has no voucher")]
    Malformed,
    /// A receipt is not validly signed by a node of this cluster.
    #[error("a receipt is not signed by a node of this cluster")]
    Unsigned,
    /// An audit entry does not match the hash in its receipt.
    #[error("an entry is not the one that its node signed for")]
    Changed,
    /// Fewer than t of the current nodes have signed.
    #[error("too few nodes vouch for it")]
    TooFew,
    /// The voucher is about another secret.
    #[error("it shows no read of this secret")]
    OtherPath,
    /// The purpose that the reader gave for the read does not end with the expected tag in brackets (see [`marked`]).
    #[error("it was made for another purpose")]
    OtherPurpose,
    /// The nodes' audit entries in the voucher name different principals as the reader.
    #[error("its entries name different readers")]
    Mixed,
}

impl Voucher {
    /// Encodes the voucher as a string without spaces, for the header of a request.
    #[must_use]
    pub fn expose(&self) -> String {
        let encode_part = |(receipt, leaf): &(SignedReply, Bytes)| {
            format!(
                "{}.{}",
                BASE64.encode(serde_json::json!(receipt).to_string()),
                BASE64.encode(leaf)
            )
        };
        self.0.iter().map(encode_part).collect::<Vec<_>>().join("~")
    }

    /// Parses the text that [`Self::expose`] returns.
    ///
    /// # Errors
    /// [`BadVoucher::Malformed`].
    pub fn parse(text: &str) -> Result<Self, BadVoucher> {
        let decode_part = |decode_part: &str| {
            let (receipt, leaf) = decode_part.split_once('.')?;
            let receipt = serde_json::from_slice(&BASE64.decode(receipt).ok()?).ok()?;
            Some((receipt, BASE64.decode(leaf).ok()?.into()))
        };
        let text = Some(text).filter(|text| text.len() <= VOUCHER_BYTES_MAX);
        let parts = text.and_then(|text| text.split('~').map(decode_part).collect());
        parts.map(Self).ok_or(BadVoucher::Malformed)
    }

    /// Checks that t nodes allowed the same principal to read `path`. The purpose stated for that read must end with
    /// the tag `mark`, which binds the voucher to one use. The caller must check the voucher's age.
    ///
    /// # Errors
    /// [`BadVoucher`].
    pub fn check(&self, rosters: &Rosters, path: &str, mark: &str) -> Result<Vouched, BadVoucher> {
        // The HSM tokens of nodes that were replaced may be in anybody's hands.
        let roster = rosters.newest();
        let nodes = self.0.iter().map(|(receipt, _)| receipt.node);
        let nodes: BTreeSet<u16> = nodes.filter(|node| roster.node(*node).is_some()).collect();
        require(
            nodes.len() == self.0.len() && nodes.len() >= usize::from(roster.threshold),
            BadVoucher::TooFew,
        )?;
        let mut vouched: Option<Vouched> = None;
        for (receipt, leaf) in &self.0 {
            let (_, signed_hash) = receipt.verify_under(rosters).map_err(|_| BadVoucher::Unsigned)?;
            require(signed_hash == leaf_hash(leaf), BadVoucher::Changed)?;
            let leaf = audit::decode(leaf.clone()).map_err(|_| BadVoucher::Malformed)?;
            require(
                leaf.allowed && leaf.action == "read" && leaf.resource == path,
                BadVoucher::OtherPath,
            )?;
            require(leaf.purpose.ends_with(&marked("", mark)), BadVoucher::OtherPurpose)?;
            let entry = Vouched {
                principal: leaf.principal,
                name: leaf.principal_name,
                key: leaf.client_key,
                at_ms: leaf.log_time_ms,
            };
            let combined = vouched.get_or_insert_with(|| entry.clone());
            require(
                (&combined.principal, &combined.name, &combined.key) == (&entry.principal, &entry.name, &entry.key),
                BadVoucher::Mixed,
            )?;
            combined.at_ms = combined.at_ms.min(entry.at_ms);
        }
        vouched.ok_or(BadVoucher::TooFew)
    }
}

/// Returns `error` unless `condition` holds.
fn require(condition: bool, error: BadVoucher) -> Result<(), BadVoucher> {
    #[cfg(feature = "sabotage")]
    let condition = condition
        || match error {
            BadVoucher::TooFew => symbolon_sabotage::Bug::VoucherOfFewNodes.on(),
            BadVoucher::Changed => symbolon_sabotage::Bug::VoucherChanged.on(),
            BadVoucher::OtherPath => symbolon_sabotage::Bug::VoucherForAnyPath.on(),
            BadVoucher::OtherPurpose => symbolon_sabotage::Bug::VoucherForAnyPurpose.on(),
            BadVoucher::Mixed => symbolon_sabotage::Bug::VoucherOfSeveralReaders.on(),
            BadVoucher::Malformed | BadVoucher::Unsigned => false,
        };
    condition.then_some(()).ok_or(error)
}

impl Client {
    /// Reads the secret at `path`, and returns it with a [`Voucher`], which proves to others that the cluster allowed
    /// this read. The read's purpose is recorded as the description `words`, followed by the tag `mark` in brackets
    /// (see [`marked`]).
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn vouch(&self, path: &str, words: &str, mark: &str) -> Result<(Opened, Voucher), Error> {
        let mut is_last_attempt = false;
        loop {
            let opened = self.get(path, None, &marked(words, mark)).await?;
            match try_join_all(opened.receipts.iter().map(|receipt| self.fetch_entry(receipt))).await {
                Ok(parts) => return Ok((opened, Voucher(parts))),
                Err(error) if is_last_attempt => return Err(error),
                // A node may have died since it answered.
                Err(_) => is_last_attempt = true,
            }
        }
    }

    /// Checks that `voucher` proves that t nodes of this cluster allowed one reader to read `path`, for a purpose that
    /// ends with the tag `mark`. As with [`Voucher::check`], the caller must check the voucher's age.
    ///
    /// # Errors
    /// [`BadVoucher`].
    pub fn check(&self, voucher: &Voucher, path: &str, mark: &str) -> Result<Vouched, BadVoucher> {
        voucher.check(&self.inner().net.rosters, path, mark)
    }

    /// Fetches the audit entry that a node's signed receipt for a read refers to. Waits if the node has not written the
    /// entry yet.
    async fn fetch_entry(&self, receipt: &Receipt) -> Result<(SignedReply, Bytes), Error> {
        let (node, index) = (receipt.node, receipt.audit_index);
        let no_receipts_error =
            || Error::new(Code::UnknownVersion, format!("node {node} does not issue receipts")).next("upgrade it");
        let signed_reply = SignedReply::of(receipt).ok_or_else(no_receipts_error)?;
        let deadline = Instant::now() + DURABLE_WITHIN;
        while Instant::now() < deadline {
            let request = Kind::Proof(v1::ProofRequest { index, anchored: 0 });
            let reply: v1::ProofReply = self.inner().ask_node(node, request).await?;
            if !reply.leaf.is_empty() {
                return Ok((signed_reply, reply.leaf));
            }
            tokio::time::sleep(ENTRY_POLL_INTERVAL).await;
        }
        Err(Error::new(
            Code::Timeout,
            format!("node {node} did not return entry {index} of its audit log"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_words_give_way_to_the_mark() {
        assert_eq!(marked("", "lease a"), "[lease a]");
        let long = marked(&"ü".repeat(500), "lease ab");
        assert!(long.len() <= TEXT_BYTES_MAX && long.ends_with("ü [lease ab]"), "{long}");
    }
}
