//! Exposes the data key and the fragments, which a read must never leave behind, so that a caller can search for them
//! on disks, in logs and in core dumps. It exists only with the feature `evidence`, which no release has.

use super::rounds::request_reply;
use super::{Opened, ReadOperation};
use crate::client::Client;
use crate::error::Error;
use crate::node::Failure;
use symbolon_crypto::secret::{Secret, SecretBytes};
use symbolon_wire::Code;

/// The data key of one version, and every node's fragment of it.
#[derive(Debug)]
pub struct KeyMaterial {
    /// The AES-256-GCM key of the value.
    pub data_key: Secret<32>,
    /// The fragments of all n nodes, each with the node's index. A fragment has 64 bytes: the Shamir share s_i,
    /// followed by the value γ_i that is hashed with it in the dealing.
    pub fragments: Vec<(u16, SecretBytes)>,
}

impl Client {
    /// Reads a value like [`Client::get`], and then fetches the fragments of all n nodes, each in a release of its own.
    ///
    /// # Errors
    /// As [`Client::get`]; the error of the first node that does not answer.
    pub async fn get_with_evidence(
        &self,
        path: &str,
        version: Option<u64>,
        purpose: &str,
    ) -> Result<(Opened, KeyMaterial), Error> {
        let mut operation = ReadOperation::new(self.inner(), path, version, purpose)?;
        let opened = operation.run().await?;
        let missing_key_error = || Error::new(Code::Internal, "a value was decrypted without a key");
        let data_key = operation.data_key.take().ok_or_else(missing_key_error)?;
        operation.request.version = opened.version;
        let requests = operation.encode_requests(0);
        let timeout = self.inner().net.options.request_timeout;
        let mut fragments = Vec::with_capacity(self.inner().nodes.len());
        for node in &self.inner().nodes {
            let reply = request_reply(node.clone(), &requests, false, timeout)
                .await
                .map_err(Failure::into_error)?;
            fragments.push((reply.node, SecretBytes::copy_from(reply.fragment.expose())));
        }
        Ok((opened, KeyMaterial { data_key, fragments }))
    }
}
