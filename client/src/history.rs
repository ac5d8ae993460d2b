//! Asks what a cluster once had: earlier policies, and the principals, keys and issuers that it has revoked.

use bytes::Bytes;
use std::collections::BTreeSet;
use symbolon_wire::limits::REVOKED_IDS_MAX;
use symbolon_wire::v1::{self, request::Kind};

use crate::client::Client;
use crate::error::Error;

impl Client {
    /// Returns the files of one version of the policies. Returns `None` if there is no such version, or if the nodes run
    /// a build that shows only the current one.
    ///
    /// # Errors
    /// As for [`Client::policies`].
    pub async fn policies_at(&self, version: u64) -> Result<Option<Vec<v1::PolicySource>>, Error> {
        let build_request = |_, min_index| Kind::Policies(v1::PoliciesRequest { min_index, version });
        let reply: v1::PoliciesReply = self.inner().ask_quorum("show earlier policies", build_request).await?;
        Ok((reply.version == version).then_some(reply.sources))
    }

    /// Returns those of `ids` that name a removed principal or issuer, or are the SHA-256 hash of a replaced key.
    ///
    /// # Errors
    /// [`crate::Code::UnknownVersion`] if the nodes run an earlier build; otherwise as for [`Client::policies`].
    pub async fn revoked(&self, ids: &[Bytes]) -> Result<BTreeSet<Bytes>, Error> {
        let mut revoked = BTreeSet::new();
        for ids in ids.chunks(REVOKED_IDS_MAX) {
            let build_request = |_, min_index| {
                let ids = ids.to_vec();
                Kind::Revoked(v1::RevokedRequest {
                    min_index,
                    ids,
                    list_after: None,
                })
            };
            let reply: v1::RevokedReply = self.inner().ask_quorum("show revocations", build_request).await?;
            revoked.extend(reply.ids);
        }
        Ok(revoked)
    }

    /// Returns the ids of all removed principals, and the SHA-256 hashes of all revoked keys. Returns `None` if the nodes
    /// run a build that cannot list them.
    ///
    /// # Errors
    /// As for [`Client::policies`].
    pub async fn all_revoked(&self) -> Result<Option<BTreeSet<Bytes>>, Error> {
        let (mut revoked, mut after) = (BTreeSet::new(), Bytes::new());
        loop {
            let build_request = |_, min_index| {
                Kind::Revoked(v1::RevokedRequest {
                    min_index,
                    ids: Vec::new(),
                    list_after: Some(after.clone()),
                })
            };
            let reply: v1::RevokedReply = match self.inner().ask_quorum("list revocations", build_request).await {
                Err(error) if error.is_unknown_request() => return Ok(None),
                result => result?,
            };
            revoked.extend(reply.ids);
            match reply.next {
                None => return Ok(None),
                Some(next) if next.is_empty() => return Ok(Some(revoked)),
                Some(next) => after = next,
            }
        }
    }
}
