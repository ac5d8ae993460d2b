//! Requests whose responses contain no key material: listings, metadata, the information that a writer needs, and
//! status. Policy decides each request, and the decision is recorded like that of a read.

use crate::member::{Member, error};
use crate::release::{catch_up, unreadable_state_error};
use crate::requests::Client;
use crate::status::status;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_crypto::Hash;
use symbolon_custody::caller::Caller;
use symbolon_custody::freshness::Deadline;
use symbolon_custody::gate::{self, DecisionContext, Recorded, Requester, Ruling};
use symbolon_custody::login::Login;
use symbolon_custody::replies::refusal_error;
use symbolon_policy::Action;
use symbolon_state::query::{self, Child};
use symbolon_state::records::{PrincipalRecord, SecretRecord};
use symbolon_state::revoked_ids;
use symbolon_state::{Fault, levels};
use symbolon_wire::limits::{LIST_MAX, RESPONSE_BYTES_MAX, REVOKED_IDS_MAX, VERSIONS_MAX};
use symbolon_wire::path::Path;
use symbolon_wire::v1::{self, response};
use symbolon_wire::{Code, tls};

/// The maximum number of principals in one response.
const PRINCIPALS_MAX: usize = 10_000;

/// The write actions that a client may ask about, in the order of their numbers on the wire, starting at 1.
const WRITE_ACTIONS: [Action; 5] = [
    Action::Write,
    Action::Delete,
    Action::Undelete,
    Action::Destroy,
    Action::WriteMetadata,
];

/// The context of one client request while it is answered.
pub(crate) struct RequestContext<'a> {
    pub(crate) member: &'a Arc<Member>,
    /// The client that sent the request.
    pub(crate) client: &'a Client,
    /// The client's OIDC login, if it has logged in.
    pub(crate) login: Option<Arc<Login>>,
    /// SHA-256 of the request as received.
    pub(crate) request_hash: &'a Hash,
    /// The reason that the client gives for its request, as free text.
    pub(crate) purpose: &'a str,
    /// The value of `context.secrets` in policies: how many different secrets the client has requested in this hour.
    pub(crate) secrets_requested: u32,
}

/// The result of a request: the response body, or the error for the client.
pub(crate) type Answer = Result<response::Result, v1::Error>;

impl RequestContext<'_> {
    /// Returns the description of the client and its request that policy evaluation needs.
    pub(crate) fn asker(&self) -> Requester<'_> {
        Requester {
            client_key: &self.client.key,
            login: self.login.as_deref(),
            source: self.client.source,
            tls_group: tls::GROUP,
            request_hash: self.request_hash,
            purpose: self.purpose,
            secrets: self.secrets_requested,
        }
    }

    /// Runs `decide` on the newest replicated state. A failure to read the state is converted to an error for the
    /// client.
    pub(crate) fn with_context<T>(
        &self,
        decide: impl FnOnce(&DecisionContext<'_>) -> Result<T, Fault>,
    ) -> Result<T, v1::Error> {
        let result = self.member.with_context(|context, _| decide(context));
        result?.map_err(unreadable_state_error)
    }

    /// Waits until this node has applied all log entries accepted so far, and has reached at least log index
    /// `min_index`.
    pub(crate) async fn wait_until_current(&self, min_index: u64) -> Result<(), v1::Error> {
        catch_up(
            self.member,
            min_index,
            Deadline::start(self.member.host.boot_ms()),
            None,
        )
        .await
    }

    /// Evaluates policy for `action` and records the decision. Fails if the action is denied.
    async fn authorize(&self, action: Action, path: Option<&str>, is_folder: bool) -> Result<(), v1::Error> {
        let ruling: Ruling =
            self.with_context(|context| gate::decide_answer(context, &self.asker(), action, path, is_folder))?;
        self.record(ruling).await
    }

    /// Writes the access decision `ruling` to the audit log. Returns an error if the decision is a denial.
    pub(crate) async fn record(&self, ruling: Ruling) -> Result<(), v1::Error> {
        match self.member.releases.record_decision(ruling).await? {
            Recorded::Answered(..) => Ok(()),
            Recorded::Refused(refusal, receipt) => {
                crate::member::count(&self.member.counters.denials);
                Err(refusal_error(refusal, &receipt))
            }
            Recorded::Permitted(..) | Recorded::MaySign(..) => {
                Err(error(Code::Internal, "unexpected decision to use key material", ""))
            }
        }
    }

    /// Evaluates policy again on the newest state, and runs `answer` if the action is still allowed. Permissions may
    /// have been revoked while [`Self::authorize`] wrote the audit record.
    async fn answer_if_still_allowed<T>(
        &self,
        (action, path, is_folder): (Action, Option<&str>, bool),
        answer: impl FnOnce(&DecisionContext<'_>, &Caller) -> Result<T, Fault>,
    ) -> Result<T, v1::Error> {
        let result = self.with_context(|context| {
            let ruling = gate::decide_answer(context, &self.asker(), action, path, is_folder)?;
            match ruling.allowed_caller() {
                Some(caller) => answer(context, caller).map(Ok),
                None => Ok(Err(ruling)),
            }
        })?;
        match result {
            Ok(answer) => Ok(answer),
            Err(denial) => {
                self.record(denial).await?;
                Err(error(Code::Internal, "a denial was recorded as allowed", ""))
            }
        }
    }

    /// Lists the secrets and subfolders in a folder. Each appears only if policy permits the client the `list` action
    /// on it.
    pub(crate) async fn list(&self, request: v1::ListRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        self.authorize(Action::List, Some(&request.path), true).await?;
        let limit = if request.limit == 0 {
            LIST_MAX
        } else {
            request.limit.min(LIST_MAX)
        } as usize;
        let access = (Action::List, Some(request.path.as_str()), true);
        let listing = self.answer_if_still_allowed(access, |context, caller| {
            let mut after = request.after.clone();
            let (mut entries, mut withheld) = (Vec::new(), Vec::new());
            let names_withheld = query::feature_level(context.view)? >= levels::WITHHELD_SECRETS;
            let requester = self.asker();
            // Reads pages of existing children and filters them by permission, until the answer is full.
            loop {
                let children = query::children(context.view, caller.subject.tenant, &request.path, &after, limit + 1)?;
                let last = children.page.last().map(|child| child.name.clone());
                for Child { name, folder, .. } in children.page {
                    let path = match request.path.as_str() {
                        "" => name.clone(),
                        parent => format!("{parent}/{name}"),
                    };
                    if gate::is_allowed_at(context, &requester, caller, Action::List, &path, folder) {
                        entries.push(v1::ListEntry { name, folder });
                    } else if names_withheld
                        && !folder
                        && gate::is_withheld_at(context, &requester, caller, Action::List, &path)
                    {
                        withheld.push(name);
                    }
                }
                match last {
                    Some(last) if children.more && entries.len() <= limit + 1 => after = last,
                    _ => break,
                }
            }
            Ok(v1::ListReply {
                more: truncate_listing(&mut entries, limit),
                entries,
                state_index: context.state_index,
                withheld,
            })
        });
        Ok(response::Result::List(listing.await?))
    }

    /// Returns a secret's versions and metadata.
    pub(crate) async fn metadata(&self, request: v1::MetadataRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        self.authorize(Action::ReadMetadata, Some(&request.path), false).await?;
        let path = parse_path(&request.path)?;
        let node_count = self.member.roster.n();
        let access = (Action::ReadMetadata, Some(request.path.as_str()), false);
        let reply = self.answer_if_still_allowed(access, |context, Caller { subject, .. }| {
            let Some((id, secret)) = query::secret_at(context.view, subject.tenant, &path)? else {
                return Ok(None);
            };
            let supports_metadata = query::feature_level(context.view)? >= levels::METADATA;
            let mut versions = Vec::new();
            for (version, state) in query::versions(context.view, id, VERSIONS_MAX as usize)? {
                versions.push(v1::VersionInfo {
                    version,
                    created_ms: state.created_ms,
                    expires_ms: state.expires_ms,
                    deleted: state.deleted,
                    author: state.author.clone(),
                    ciphertext_bytes: state.ciphertext_bytes,
                    fragments_ok: query::confirmed_holders(context.view, &state, node_count)?,
                    log_index: state.log_index,
                    destroyed: state.destroyed,
                    // Older builds leave it out, and clients compare the nodes' answers.
                    author_name: match supports_metadata {
                        true => query::principal_name(context.view, &state.author)?,
                        false => String::new(),
                    },
                });
            }
            let metadata = query::metadata(context.view, id)?;
            let custom = metadata.entries.into_iter().map(|entry| v1::MetadataEntry {
                key: entry.key,
                text: entry.text,
            });
            Ok(Some(v1::MetadataReply {
                secret: Bytes::copy_from_slice(id.bytes()),
                latest: secret.latest,
                versions,
                state_index: context.state_index,
                metadata_version: metadata.version,
                custom: custom.collect(),
                settings: settings(&secret),
            }))
        });
        let reply = reply.await?;
        let message = format!("there is no secret at {path}");
        reply
            .map(response::Result::Metadata)
            .ok_or_else(|| error(Code::NotFound, message, "symbolon list"))
    }

    /// Checks that the caller may change the secret at `path`, and returns the policy action that allows it. `number`
    /// selects one of the write actions by its number in the protocol. If `number` is 0, the first allowed write action
    /// is returned.
    async fn authorize_change(&self, number: u32, path: &str) -> Result<Action, v1::Error> {
        let position = usize::try_from(number).unwrap_or(usize::MAX);
        let actions = match position.checked_sub(1) {
            None => &WRITE_ACTIONS[..],
            Some(position) => WRITE_ACTIONS.get(position..=position).ok_or_else(|| {
                let message = format!("there is no change number {number}");
                error(Code::Malformed, message, "update the nodes")
            })?,
        };
        let mut first_denial = None;
        for action in actions {
            match self.authorize(*action, Some(path), false).await {
                Ok(()) => return Ok(*action),
                Err(denial) if denial.code == Code::Denied as u32 => first_denial = first_denial.or(Some(denial)),
                Err(failure) => return Err(failure),
            }
        }
        Err(first_denial.unwrap_or_default())
    }

    /// Returns what a client needs to change a secret, such as the secret's ID, latest version and settings. Fails
    /// unless the client is allowed to make that change.
    pub(crate) async fn resolve(&self, request: v1::ResolveRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let path = parse_path(&request.path)?;
        let action = self.authorize_change(request.action, &request.path).await?;
        let reply = self.answer_if_still_allowed(
            (action, Some(request.path.as_str()), false),
            |context, Caller { subject, .. }| {
                let existing = query::secret_at(context.view, subject.tenant, &path)?;
                let empty_reply = v1::ResolveReply {
                    tenant: Bytes::copy_from_slice(subject.tenant.bytes()),
                    principal: Bytes::copy_from_slice(subject.id.bytes()),
                    log_time_ms: context.log_time_ms,
                    name: subject.record.name.clone(),
                    state_index: context.state_index,
                    ..v1::ResolveReply::default()
                };
                Ok(match existing {
                    None => empty_reply,
                    Some((id, secret)) => v1::ResolveReply {
                        secret: Bytes::copy_from_slice(id.bytes()),
                        latest: secret.latest,
                        metadata_version: query::metadata(context.view, id)?.version,
                        settings: settings(&secret),
                        ..empty_reply
                    },
                })
            },
        );
        Ok(response::Result::Resolve(reply.await?))
    }

    /// Returns the current policies.
    pub(crate) async fn policies(&self, request: v1::PoliciesRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let reply = self.as_operator_or(Action::ReadPolicy, |context| {
            let (record, hash) = match query::policies_at(context.view, request.version)? {
                // Only the current policies are compiled, so only they have a hash.
                Some(earlier) => (earlier, Bytes::new()),
                None => (
                    query::policies(context.view)?,
                    Bytes::copy_from_slice(&context.policies.hash()),
                ),
            };
            let sources = record.sources.into_iter().map(|source| v1::PolicySource {
                name: source.name,
                text: source.text,
            });
            Ok(v1::PoliciesReply {
                version: record.version,
                hash,
                sources: sources.collect(),
                state_index: context.state_index,
            })
        });
        Ok(response::Result::Policies(reply.await?))
    }

    /// Returns the registered principals.
    pub(crate) async fn principals(&self, request: v1::PrincipalsRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let reply = self.as_operator_or(Action::ReadPolicy, |context| {
            let records = query::principals(context.view, &request.after, PRINCIPALS_MAX)?;
            let is_complete = records.len() < PRINCIPALS_MAX;
            let level = query::feature_level(context.view)?;
            let mut principals: Vec<v1::Principal> = records
                .into_iter()
                .map(|record| principal_message(record, level, context.log_time_ms))
                .collect::<Result<_, _>>()?;
            let mut bytes = 0;
            let fits = |entry: &&v1::Principal| {
                bytes += entry.encoded_len();
                bytes <= PRINCIPALS_BYTES_MAX
            };
            let count = principals.iter().take_while(fits).count();
            // A client that does not ask for pages would take the first page for the whole list.
            let more = request.paged && count < principals.len();
            if more {
                principals.truncate(count.max(1));
            }
            Ok(v1::PrincipalsReply {
                principals,
                state_index: context.state_index,
                more: more || request.paged && !is_complete,
            })
        });
        Ok(response::Result::Principals(reply.await?))
    }

    /// Returns those of the request's ids and keys that were removed or replaced, or a page of all of them.
    pub(crate) async fn revoked(&self, request: v1::RevokedRequest) -> Answer {
        if request.ids.len() > REVOKED_IDS_MAX {
            let message = format!("at most {REVOKED_IDS_MAX} ids are answered");
            return Err(error(Code::TooLarge, message, "ask for fewer at once"));
        }
        self.wait_until_current(request.min_index).await?;
        let reply = self.as_operator_or(Action::ReadPolicy, |context| {
            let page = request.list_after.map(|after| revoked_ids::list(context.view, &after));
            let (ids, next) = page.transpose()?.unzip();
            let mut ids = ids.unwrap_or_default();
            for id in request.ids {
                if revoked_ids::is_revoked(context.view, &id)? {
                    ids.push(id);
                }
            }
            Ok(v1::RevokedReply {
                ids,
                next: next.map(Into::into),
                state_index: context.state_index,
            })
        });
        Ok(response::Result::Revoked(reply.await?))
    }

    /// Returns all changes to the set of operators. Any client may ask, because clients verify them from the genesis
    /// roster.
    pub(crate) async fn operators(&self, request: v1::OperatorsRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let reply = self.with_context(|context| {
            Ok(v1::OperatorsReply {
                changes: symbolon_state::operators::changes(context.view)?,
                state_index: context.state_index,
            })
        });
        Ok(response::Result::Operators(reply?))
    }

    /// Runs `answer` if the client is an operator or if policy allows `action`. Operators set policies and identities
    /// with their signatures before any policy exists, so they may also read them. For everyone else Cedar decides.
    pub(crate) async fn as_operator_or<T>(
        &self,
        action: Action,
        answer: impl FnOnce(&DecisionContext<'_>) -> Result<T, Fault>,
    ) -> Result<T, v1::Error> {
        if !self.is_operator() {
            self.authorize(action, None, false).await?;
        }
        self.answer_if_operator_or_still_allowed(action, answer).await
    }

    pub(crate) fn is_operator(&self) -> bool {
        let operators = self.member.published.load().operators(&self.member.roster);
        operators
            .list
            .iter()
            .any(|operator| operator.key.fingerprint() == self.client.key)
    }

    /// Calls `answer` if the client is an operator, or if policy still allows the client `action`. This is a second
    /// check: [`Self::as_operator_or`] must already have authorized the request.
    pub(crate) async fn answer_if_operator_or_still_allowed<T>(
        &self,
        action: Action,
        answer: impl FnOnce(&DecisionContext<'_>) -> Result<T, Fault>,
    ) -> Result<T, v1::Error> {
        match self.is_operator() {
            true => self.with_context(answer),
            false => {
                self.answer_if_still_allowed((action, None, false), |context, _| answer(context))
                    .await
            }
        }
    }

    /// Returns the secret versions whose fragments this node has lost. If `unproven` is set, returns instead those
    /// whose fragments were repaired but could not be verified against their dealing.
    pub(crate) async fn lost_fragments(&self, unproven: bool) -> Answer {
        self.wait_until_current(0).await?;
        self.as_operator_or(Action::ReadAudit, |_| Ok(())).await?;
        let reply = self.member.inventory.lost_fragments(self.member, unproven);
        Ok(response::Result::LostFragments(reply.map_err(unreadable_state_error)?))
    }

    /// Returns whether the client is an operator, even if this node's state does not show it yet. That is so in a new
    /// cluster, and while a restored node waits for an override.
    fn is_known_operator(&self) -> bool {
        let operators = self.member.newest_operators();
        operators
            .list
            .iter()
            .any(|operator| operator.key.fingerprint() == self.client.key)
    }

    /// Returns this node's status. Any registered principal may ask for it.
    pub(crate) fn status(&self) -> Answer {
        if let Err(error) = self.member.require_caller(self.client)
            && (error.code != Code::UnknownKey as u32 || !self.is_known_operator())
        {
            // A frozen node will never learn of this caller. `UnknownKey` would suggest that it is catching up.
            return Err(match self.member.serving_state().stopped_code() {
                Some(Code::Frozen) => v1::Error {
                    code: Code::Frozen as u32,
                    message: format!(
                        "node {} is frozen, and answers only those whom it knew when it froze",
                        self.member.node
                    ),
                    next: "an operator from before must follow docs/operations/frozen-node.md".to_owned(),
                    ..error
                },
                _ => error,
            });
        }
        let mut status = status(self.member);
        if self.is_operator() {
            status.old_clients = self
                .member
                .old_clients
                .names(self.member)
                .map_err(unreadable_state_error)?;
        }
        Ok(response::Result::Status(status))
    }
}

/// Truncates a folder listing to `limit` entries, and returns whether there were more. If a subfolder has the same name
/// as the last secret, it is kept too, because the client's next page starts after that name.
fn truncate_listing(entries: &mut Vec<v1::ListEntry>, limit: usize) -> bool {
    let splits_name = match entries.get(limit.saturating_sub(1)..=limit) {
        Some([last, next]) => last.name == next.name,
        _ => false,
    };
    let length = limit + usize::from(splits_name);
    let more = entries.len() > length;
    entries.truncate(length);
    more
}

/// Returns a secret's version limit and whether writes require compare-and-swap, or `None` if both are the defaults.
fn settings(secret: &SecretRecord) -> Option<v1::SecretSettings> {
    let settings = v1::SecretSettings {
        max_versions: secret.max_versions,
        cas_required: secret.cas_required,
    };
    (settings != v1::SecretSettings::default()).then_some(settings)
}

fn parse_path(path: &str) -> Result<Path, v1::Error> {
    Path::parse(path).map_err(|parse_error| {
        error(
            Code::BadPath,
            parse_error.to_string(),
            "see docs/contributing/architecture.md, Names",
        )
    })
}

/// The maximum size in bytes of one page of the list of principals, for clients that request the list in pages.
const PRINCIPALS_BYTES_MAX: usize = RESPONSE_BYTES_MAX / 2;

fn principal_message(record: PrincipalRecord, level: u32, now_ms: u64) -> Result<v1::Principal, Fault> {
    let mut suspensions = symbolon_state::approvals::grants(&record)?.suspensions;
    suspensions.retain(|suspension| suspension.lasts(now_ms));
    // A temporary suspension from everything would hide the indefinite one, because both set `suspended`.
    if record.suspended && level >= levels::RESTORES {
        suspensions.retain(|suspension| !suspension.path.is_empty());
    }
    Ok(v1::Principal {
        id: record.id,
        tenant: record.tenant,
        kind: record.kind,
        name: record.name,
        owner: record.owner,
        purpose: record.purpose,
        expires_ms: record.expires_ms,
        groups: record.groups,
        keys: record.keys,
        revision: if level >= levels::PRINCIPALS {
            record.revision + 1
        } else {
            0
        },
        suspended: record.suspended || suspensions.iter().any(|suspension| suspension.path.is_empty()),
        invited_until_ms: record.invited_until_ms,
        suspensions,
    })
}

/// The maximum size in bytes of the audit entries in one response. The rest of the response is for the boots' public
/// keys and the audit log's signed checkpoint.
const AUDIT_BYTES_MAX: usize = RESPONSE_BYTES_MAX / 2;

/// Truncates `leaves` to the audit entries that fit in one response: the first ones or, if `tail` is set, the last
/// ones. Returns the number of entries skipped at the start, and the remaining entries.
pub(crate) fn fit_audit_page(mut leaves: Vec<Bytes>, tail: bool) -> (u64, Vec<Bytes>) {
    let mut bytes = 0;
    let mut fits = |leaf: &Bytes| {
        bytes += leaf.len();
        bytes <= AUDIT_BYTES_MAX
    };
    if !tail {
        let count = leaves.iter().take_while(|leaf| fits(leaf)).count();
        leaves.truncate(count.max(1));
        return (0, leaves);
    }
    let count = leaves.iter().rev().take_while(|leaf| fits(leaf)).count().max(1);
    let skipped = leaves.len().saturating_sub(count);
    (skipped as u64, leaves.split_off(skipped))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(names: &[&str]) -> Vec<v1::ListEntry> {
        let entry = |name: &&str| v1::ListEntry {
            name: (*name).to_owned(),
            folder: false,
        };
        names.iter().map(entry).collect()
    }

    #[test]
    fn a_listing_is_not_cut_between_a_secret_and_the_folder_of_its_name() {
        for (names, limit, expected_len, more) in [
            (&["a", "b", "c"][..], 2, 2, true),
            (&["a", "b", "b", "c"], 2, 3, true),
            (&["a", "b", "b"], 2, 3, false),
            (&["a", "a", "b"], 2, 2, true),
            (&["a", "b"], 2, 2, false),
            (&[], 2, 0, false),
        ] {
            let mut listed = entries(names);
            assert_eq!(
                (truncate_listing(&mut listed, limit), listed.len()),
                (more, expected_len),
                "{names:?}"
            );
        }
    }

    #[test]
    fn a_page_of_the_audit_log_holds_what_one_answer_can() {
        let leaves: Vec<Bytes> = (0..300_u16)
            .map(|number| vec![(number % 256) as u8; 8 * 1024].into())
            .collect();
        let (skipped, first) = fit_audit_page(leaves.clone(), false);
        assert_eq!((skipped, first.len()), (0, 128));
        assert_eq!(first, leaves[..128]);
        let (skipped, last) = fit_audit_page(leaves.clone(), true);
        assert_eq!((skipped, last.len()), (172, 128));
        assert_eq!(last, leaves[172..]);
        assert_eq!(fit_audit_page(leaves[..3].to_vec(), true).1.len(), 3);
    }
}
