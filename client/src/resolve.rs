//! Looks up a path, to get the ids and the latest version that a client needs before it changes anything there.

use crate::client::Inner;
use crate::error::{Error, Misdeed};
use crate::random;
use std::sync::Arc;
use symbolon_wire::command::fixed;
use symbolon_wire::ids::{PrincipalId, SecretId, TenantId};
use symbolon_wire::path::Path;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};

/// The action that a client wants to take at a path. When the client looks up the path, nodes decide whether it may,
/// and log the decision.
#[derive(Debug, Clone, Copy)]
#[repr(u32)]
#[expect(missing_docs, reason = "they are the actions of policies")]
pub enum Intent {
    Write = 1,
    Delete = 2,
    Undelete = 3,
    Destroy = 4,
    WriteMetadata = 5,
}

/// The tenant id, secret id and latest version that a secret's path resolves to. With these, the client can write the
/// secret without asking the nodes first.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResolvedPath {
    pub(crate) tenant: TenantId,
    pub(crate) secret: SecretId,
    /// The latest version, or 0 if nothing has been written yet.
    pub(crate) latest: u64,
}

impl ResolvedPath {
    /// Returns whether a write based on `other` would be identical to one based on `self`. If `cas` (check-and-set) is
    /// given, the latest version does not matter, because the caller names the version to replace.
    pub(crate) fn gives_same_write(self, other: Self, cas: Option<u64>) -> bool {
        let is_same_secret = match (self.latest, other.latest) {
            (0, 0) => true,
            (0, _) | (_, 0) => false,
            _ => self.secret == other.secret,
        };
        self.tenant == other.tenant && is_same_secret && (cas.is_some() || self.latest == other.latest)
    }
}

/// The result of looking up a path: the secret's ids and latest version, and the version and settings of its metadata.
pub(crate) struct ResolvedSecret {
    pub(crate) path: ResolvedPath,
    /// The version of the metadata, or 0 if none was ever set.
    pub(crate) metadata_version: u64,
    pub(crate) settings: v1::SecretSettings,
}

impl Inner {
    /// Looks up the secret at `path` on t nodes, which must agree. `intent` is the action that the client wants to take
    /// there.
    pub(crate) async fn resolve(self: &Arc<Self>, path: &Path, intent: Intent) -> Result<ResolvedSecret, Error> {
        self.resolve_with_purpose(path, intent, "").await
    }

    pub(crate) async fn resolve_with_purpose(
        self: &Arc<Self>,
        path: &Path,
        intent: Intent,
        purpose: &str,
    ) -> Result<ResolvedSecret, Error> {
        let build_request = |_, min_index| {
            Kind::Resolve(v1::ResolveRequest {
                path: path.as_str().to_owned(),
                min_index,
                action: intent as u32,
                purpose: purpose.to_owned(),
            })
        };
        let reply: v1::ResolveReply = self.ask_quorum(&lookup_operation(path), build_request).await?;
        let to_error = |error: symbolon_wire::command::CommandError| Error::new(Code::Internal, error.to_string());
        // The reply's log time is not used: t nodes need not agree on it, so it may come from one lying node.
        let principal = PrincipalId(fixed("principal", &reply.principal).map_err(to_error)?);
        let own_principal = self.net.identity.principal();
        if principal != own_principal {
            let message =
                format!("this key belongs to principal {principal}, not to {own_principal} as the identity says");
            return Err(Error::new(Code::UnknownKey, message).next("symbolon agent list"));
        }
        self.parse_resolve_reply(&reply).map_err(to_error)
    }

    /// Looks up the ids and latest version at `path` for a write, by asking only one node. Asks t nodes instead if that
    /// node reports a different principal id for this client. A wrong answer costs at most a rejected write, because
    /// nodes check every part of the write when they apply it.
    pub(crate) async fn resolve_at_one_node(self: &Arc<Self>, path: &Path) -> Result<ResolvedPath, Error> {
        let kind = Kind::Resolve(v1::ResolveRequest {
            path: path.as_str().to_owned(),
            min_index: 0,
            action: Intent::Write as u32,
            purpose: String::new(),
        });
        let (node, reply): (u16, v1::ResolveReply) = self.ask_any(&lookup_operation(path), kind).await?;
        if reply.principal != self.net.identity.principal().bytes().as_slice() {
            return Ok(self.resolve(path, Intent::Write).await?.path);
        }
        self.clock.set_if_earlier(reply.log_time_ms);
        let resolved = self.parse_resolve_reply(&reply);
        Ok(resolved.map_err(|_| Error::at_fault(node, Misdeed::NotAnAnswer))?.path)
    }

    fn parse_resolve_reply(
        &self,
        reply: &v1::ResolveReply,
    ) -> Result<ResolvedSecret, symbolon_wire::command::CommandError> {
        let secret = match reply.secret.len() {
            0 => SecretId(random::bytes()),
            _ => SecretId(fixed("secret", &reply.secret)?),
        };
        Ok(ResolvedSecret {
            path: ResolvedPath {
                tenant: TenantId(fixed("tenant", &reply.tenant)?),
                secret,
                latest: reply.latest,
            },
            metadata_version: reply.metadata_version,
            settings: reply.settings.unwrap_or_default(),
        })
    }
}

fn lookup_operation(path: &Path) -> String {
    format!("look up {path}")
}
