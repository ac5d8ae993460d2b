//! Changes that take access or data away. `symbolon recover` and `symbolon import` first show them, and then apply them.

use symbolon_audit::changes::describe_scope;
use symbolon_cli_common::bulk_write::combine_failures;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::times::{format_timestamp, now_ms};
use symbolon_client::{Client, Code, Level, Options};
use symbolon_data::erase::{erase_key, hide_key, keys_of_other_spellings};
use symbolon_wire::limits::DELETE_VERSIONS_MAX;
use symbolon_wire::v1::{self, command_body::Payload};

/// One change that takes access or data away.
#[derive(Debug, Clone)]
pub struct Revocation {
    /// The name of the principal, issuer or audience, or the path of the secret.
    pub subject: String,
    /// What is done to it, such as `suspend`.
    pub action: String,
    operation: Operation,
}

#[derive(Debug, Clone)]
enum Operation {
    /// A command that the caller signs alone.
    Command(Box<Payload>),
    /// Adds this issuer, and removes it again.
    ReserveIssuer(Box<v1::SetIssuer>),
    Delete(Vec<u64>),
    Destroy(Vec<u64>),
    Erase,
    Hide,
}

impl Revocation {
    /// Creates a revocation that submits a command.
    pub fn command(subject: &str, action: impl Into<String>, payload: Payload) -> Self {
        Self::new(subject, action.into(), Operation::Command(Box::new(payload)))
    }

    /// Creates the removal of an agent.
    pub fn remove(agent: &v1::Principal) -> Self {
        let payload = Payload::Remove(v1::RemovePrincipal { id: agent.id.clone() });
        Self::command(&agent.name, "remove", payload)
    }

    /// Creates the removal of an issuer that does not exist, so that no other provider can take its name and its permits,
    /// and its id is not used again. The issuer exists for a moment, with an empty key that verifies no token.
    pub(crate) fn reserve_issuer(name: &str, url: &str) -> Self {
        let issuer = v1::SetIssuer {
            name: name.to_owned(),
            url: url.to_owned(),
            inner: true,
            keys: vec![v1::IssuerKey::default()],
            who: vec!["sub".to_owned()],
            ..v1::SetIssuer::default()
        };
        Self::new(
            &format!("issuers/{name}"),
            "reserve its name".to_owned(),
            Operation::ReserveIssuer(Box::new(issuer)),
        )
    }

    /// Creates a suspension of an agent. Returns `None` if it has ended, or if one that is active includes it.
    pub fn suspend(agent: &v1::Principal, suspension: &v1::Suspension, now_ms: u64) -> Option<Self> {
        let is_active = active_suspensions(agent)
            .iter()
            .any(|active| active.includes(suspension));
        if is_active || !suspension.lasts(now_ms) {
            return None;
        }
        let id = agent.id.clone();
        if *suspension == v1::Suspension::default() {
            let payload = Payload::Suspend(v1::SuspendPrincipal { id });
            return Some(Self::command(&agent.name, "suspend", payload));
        }
        let action = describe_suspension(suspension);
        let suspension = Some(suspension.clone());
        let payload = Payload::Limit(v1::LimitPrincipal { id, suspension });
        Some(Self::command(&agent.name, action, payload))
    }

    /// Creates the deletion of versions of a secret. Returns `None` if there are none.
    pub fn delete(path: &str, versions: Vec<u64>) -> Option<Self> {
        let action = format!("delete {}", describe_versions(&versions)?);
        Some(Self::new(path, action, Operation::Delete(versions)))
    }

    /// Creates the destruction of versions of a secret. Returns `None` if there are none.
    pub fn destroy(path: &str, versions: Vec<u64>) -> Option<Self> {
        let action = format!("destroy {}", describe_versions(&versions)?);
        Some(Self::new(path, action, Operation::Destroy(versions)))
    }

    /// Creates the erasure of the person whose key is at `key_path`.
    pub fn erase(key_path: &str) -> Self {
        Self::new(key_path, "erase the person".to_owned(), Operation::Erase)
    }

    /// Creates the deletion of the person's key at `key_path`, which need not exist yet.
    pub fn hide(key_path: &str) -> Self {
        Self::new(key_path, "delete the person's key".to_owned(), Operation::Hide)
    }

    /// Returns whether this erases or hides a person.
    pub fn hides_person(&self) -> bool {
        matches!(self.operation, Operation::Erase | Operation::Hide)
    }

    /// Returns the versions that this deletes or destroys.
    pub fn versions(&self) -> &[u64] {
        match &self.operation {
            Operation::Delete(versions) | Operation::Destroy(versions) => versions,
            _ => &[],
        }
    }

    /// Turns a destruction into a deletion.
    pub fn make_reversible(&mut self) {
        if let Some(deletion) = Self::delete(&self.subject, self.versions().to_vec()) {
            *self = deletion;
        }
    }

    /// Moves `version` of a secret into a revocation of its own, if this one deletes or destroys it.
    pub fn split_off(&mut self, version: u64) -> Option<Self> {
        let (versions, single) = match &mut self.operation {
            Operation::Delete(versions) => (versions, Self::delete(&self.subject, vec![version])),
            Operation::Destroy(versions) => (versions, Self::destroy(&self.subject, vec![version])),
            _ => return None,
        };
        versions.remove(versions.iter().position(|other| *other == version)?);
        single
    }

    fn new(subject: &str, action: String, operation: Operation) -> Self {
        Self {
            subject: subject.to_owned(),
            action,
            operation,
        }
    }

    async fn apply(&self, client: &Client) -> Result<(), Error> {
        let path = self.subject.as_str();
        match &self.operation {
            Operation::Command(payload) => submit_or_suspend(client, payload).await?,
            Operation::ReserveIssuer(issuer) => {
                let id = crate::issuer_ids::next(client, issuer).await?;
                sign_and_submit(
                    client,
                    Payload::SetIssuer(v1::SetIssuer {
                        id: id.clone(),
                        ..*issuer.clone()
                    }),
                )
                .await?;
                sign_and_submit(client, Payload::RemoveIssuer(v1::RemoveIssuer { id })).await?;
            }
            Operation::Delete(versions) => {
                for versions in versions.chunks(DELETE_VERSIONS_MAX) {
                    client.delete(path, versions).await?;
                }
            }
            Operation::Destroy(versions) => {
                let mut result = Ok(());
                for versions in versions.chunks(DELETE_VERSIONS_MAX) {
                    result = result.and(destroy_or_delete(client, path, versions).await);
                }
                result?;
            }
            Operation::Hide => hide_key(client, path).await?,
            Operation::Erase => erase_or_hide(client, path).await?,
        }
        Ok(())
    }
}

/// Submits a command, which is not needed if somebody has removed its subject meanwhile. If an agent would keep a replaced
/// key, outlast its expiry or lack a partial suspension, this at least tries to suspend it.
async fn submit_or_suspend(client: &Client, payload: &Payload) -> Result<(), Error> {
    let Err(error) = sign_and_submit(client, payload.clone()).await else {
        return Ok(());
    };
    let now_ms = client.ask_node_clocks().await.unwrap_or_default();
    let (id, needs_suspension) = match payload {
        // These two have ended since the plan was made.
        Payload::Limit(limit)
            if limit
                .suspension
                .as_ref()
                .is_some_and(|suspension| !suspension.lasts(now_ms)) =>
        {
            return Ok(());
        }
        Payload::Change(change) if (1..=now_ms).contains(&change.expires_ms) => (&change.id, true),
        Payload::Limit(limit) => (&limit.id, error.code == Code::TooLarge),
        Payload::Change(change) => (&change.id, may_have_replaced_key(client, change).await),
        Payload::Remove(v1::RemovePrincipal { id })
        | Payload::Suspend(v1::SuspendPrincipal { id })
        | Payload::RemoveIssuer(v1::RemoveIssuer { id }) => (id, false),
        _ => return Err(error),
    };
    if client
        .revoked(std::slice::from_ref(id))
        .await
        .is_ok_and(|revoked| revoked.contains(id))
    {
        return Ok(());
    }
    if !needs_suspension {
        return Err(error);
    }
    let suspension = Payload::Suspend(v1::SuspendPrincipal { id: id.clone() });
    Err(match sign_and_submit(client, suspension).await {
        Ok(()) => error.because("it is suspended from everything instead, until you resume it"),
        Err(second) => error.because(format!("suspending it failed too: {}", second.message)),
    })
}

/// Returns whether the agent may still have a key that `change` was to replace.
async fn may_have_replaced_key(client: &Client, change: &v1::ChangePrincipal) -> bool {
    let has_only_new_keys =
        |agent: &v1::Principal| agent.id == change.id && agent.keys.iter().all(|key| change.keys.contains(key));
    !change.keys.is_empty()
        && !client
            .principals()
            .await
            .is_ok_and(|reply| reply.principals.iter().any(has_only_new_keys))
}

/// Destroys versions. If that fails, for example for lack of a permission, it at least tries to make them unreadable.
async fn destroy_or_delete(client: &Client, path: &str, versions: &[u64]) -> Result<(), Error> {
    let Err(error) = client.destroy(path, versions).await else {
        return Ok(());
    };
    Err(match client.delete(path, versions).await {
        Ok(_) => error.because("they are only deleted now"),
        Err(second) => error.because(format!("deleting them failed too: {}", second.message)),
    })
}

/// Erases a person. If that fails, it at least tries to delete their keys.
async fn erase_or_hide(client: &Client, key_path: &str) -> Result<(), Error> {
    let Err(error) = erase_key(client, key_path).await else {
        return Ok(());
    };
    let hide_other_spellings = async {
        for path in keys_of_other_spellings(client, key_path).await? {
            hide_key(client, &path).await?;
        }
        Ok(())
    };
    Err(match hide_key(client, key_path).await.and(hide_other_spellings.await) {
        Ok(()) => error.because("the person is hidden now, but not completely erased"),
        Err(second) => error.because(format!("deleting the person's key failed too: {}", second.message)),
    })
}

/// Returns the time on the nodes' clocks. By this machine's, a suspension might seem to have ended.
pub async fn cluster_time_ms(client: &Client) -> Result<u64, Error> {
    client.ask_node_clocks().await.map_or_else(now_ms, Ok)
}

/// Submits a command that the caller signs alone.
pub(crate) async fn sign_and_submit(client: &Client, payload: Payload) -> Result<(), Error> {
    let mut command = client.build_command(payload, Options::default().command_life);
    client.sign_command(&mut command)?;
    client.submit_signed(command, Level::Committed).await.map(drop)
}

/// Returns all suspensions of an agent, including one from everything until it is resumed.
pub fn active_suspensions(agent: &v1::Principal) -> Vec<v1::Suspension> {
    // A temporary suspension from everything sets the flag too.
    let is_indefinite = agent.suspended && agent.suspensions.iter().all(|suspension| !suspension.path.is_empty());
    let indefinite = is_indefinite.then(v1::Suspension::default);
    indefinite.into_iter().chain(agent.suspensions.clone()).collect()
}

/// Formats a partial or temporary suspension as a step, such as `suspend from prod/payroll`.
pub fn describe_suspension(suspension: &v1::Suspension) -> String {
    let until = (suspension.until_ms != 0).then(|| format!(" until {}", format_timestamp(suspension.until_ms)));
    format!(
        "suspend from {}{}",
        describe_scope(suspension),
        until.unwrap_or_default()
    )
}

/// Formats ascending versions, such as `version 3` or `versions 1 to 4`. Returns `None` if there are none.
pub fn describe_versions(versions: &[u64]) -> Option<String> {
    let (first, last) = (versions.first()?, versions.last()?);
    let numbers = || versions.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    Some(match versions.len() as u64 {
        1 => format!("version {first}"),
        count if last - first + 1 == count => format!("versions {first} to {last}"),
        _ => format!("versions {}", numbers()),
    })
}

/// Applies revocations in order. One that fails does not stop the others.
///
/// # Errors
/// The first failure, with a line for each of the others.
pub async fn apply_all(client: &Client, revocations: &[Revocation]) -> Result<(), Error> {
    if revocations.is_empty() {
        return Ok(());
    }
    let mut failures = Vec::new();
    // Commands expire by log time, which lags after an outage.
    client.ask_node_clocks().await;
    for revocation in revocations {
        if let Err(error) = while_waiting("revoking", revocation.apply(client)).await {
            failures.push((format!("{} ({})", revocation.subject, revocation.action), error));
        }
    }
    let advice = "remove the cause, and run the command again; what has succeeded is kept";
    match (revocations, combine_failures(failures, revocations.len())) {
        (_, None) => Ok(()),
        ([only], Some(error)) => Err(error
            .because(format!("{} ({}) failed", only.subject, only.action))
            .next(advice)),
        (_, Some(error)) => Err(error.next(advice)),
    }
}
