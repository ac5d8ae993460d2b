//! The verbs, one module each.

pub(crate) mod access;
pub(crate) mod agent;
mod agent_change;
pub(crate) mod allow;
pub(crate) mod approve;
pub(crate) mod audit;
mod audit_requests;
mod audit_saved;
mod audit_scan;
mod audit_search;
mod batch;
pub(crate) mod ceremony;
pub(crate) mod command;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod docs;
pub(crate) mod doctor;
pub(crate) mod edit;
pub(crate) mod forks;
pub(crate) mod gateway;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod issuer;
pub(crate) mod join;
pub(crate) mod lease;
pub(crate) mod list;
mod made_policies;
pub(crate) mod mcp;
pub(crate) mod metadata;
pub(crate) mod node;
mod node_checks;
mod node_roster;
pub(crate) mod notify;
mod notify_files;
pub(crate) mod operators;
pub(crate) mod policy;
mod policy_files;
mod policy_try;
pub(crate) mod prove;
pub(crate) mod rotation;
pub(crate) mod run;
pub(crate) mod runs;
mod saving;
pub(crate) mod scan;
pub(crate) mod secrets;
pub(crate) mod status;
mod unseal_keys;
pub(crate) mod versions;
mod warnings;
pub(crate) mod watch;

use crate::args::Verb;
use std::path::Path;

use symbolon_wire::Code;

use crate::error_advice::advice;
use crate::failure::{Error, local};
use crate::session;
use crate::settings::{Global, Settings, Variables};

/// Verbs that need neither settings nor cluster, so that a broken configuration file cannot stop them.
pub(crate) fn offline(verb: &Verb, global: &Global, variables: &Variables) -> Result<Option<u8>, Error> {
    match verb {
        Verb::Explain(explain) => docs::explain(explain, &global.output(variables)?).map(Some),
        Verb::Completions(completions) => docs::completions(completions).map(Some),
        Verb::Man(man) => docs::man(man).map(Some),
        _ => Ok(None),
    }
}

/// Runs all other verbs.
pub(crate) async fn run(verb: Verb, settings: Settings) -> Result<u8, Error> {
    // Who joins has no identity yet.
    let joins = matches!(verb, Verb::Join(_) | Verb::Gateway(_));
    let done = online(verb, &settings).await;
    done.map_err(|error| command::keep_unknown(error, &settings))
        .map_err(|error| if joins { error } else { stranger(error, &settings) })
        .map_err(advised)
}

/// An error without a next step gets its code's default.
fn advised(error: Error) -> Error {
    match error.code {
        // The messages of these errors say everything already.
        Code::Local | Code::Usage => error,
        _ if error.next.is_some() => error,
        code => error.next(advice(code)),
    }
}

/// Explains why a node may not know the caller's key: nodes tell strangers little.
pub(crate) fn stranger(error: Error, settings: &Settings) -> Error {
    if error.code != Code::UnknownKey {
        return error;
    }
    let error = match session::identity(settings) {
        // The nodes have said what is wrong with its token.
        Ok(identity) if identity.tokens().is_some() => return error,
        Ok(identity) => {
            let file = settings.identity.as_deref().unwrap_or_else(|| Path::new("?"));
            error.because(format!(
                "the identity in use is {}, from {}",
                identity.name(),
                file.display()
            ))
        }
        Err(_) => error,
    };
    let known_causes = ["is suspended", "was removed", "has expired", "has another key now"];
    let is_explained = |text: &String| known_causes.iter().any(|cause| text.contains(cause));
    if error.next.is_some() && (is_explained(&error.message) || error.because.iter().any(is_explained)) {
        return error;
    }
    error.next(
        "never registered: an operator runs symbolon agent register FILE.pub\n\
         expired or suspended: an operator runs symbolon agent change NAME --expires 90d, or symbolon agent resume NAME\n\
         removed or rekeyed: symbolon identity new, and have that registered; ids and keys do not come back\n\
         another cluster or file was meant: --context NAME, --identity FILE; symbolon agent list shows who is known",
    )
}

async fn online(verb: Verb, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Verb::Dev(dev) => dev::dev(&dev, settings).await,
        Verb::Demo(demo) => demo::demo(&demo).await,
        Verb::Init(init) => init::init(init, settings),
        Verb::Operator(operator) => operators::operator(operator, settings).await,
        Verb::Node(verb) => node::node(&verb, settings).await,
        Verb::Ceremony(ceremony) => ceremony::ceremony(ceremony, settings).await,
        Verb::Identity(verb) => identity::identity(verb, settings),
        Verb::Put(put) => secrets::put(&put, settings).await,
        Verb::Get(get) => secrets::get(&get, settings).await,
        Verb::Edit(edit) => edit::edit(&edit, settings).await,
        Verb::Scan(scan) => scan::scan(&scan, settings),
        Verb::Import(import) => import::import(&import, settings).await,
        Verb::List(list) => list::list(&list, settings).await,
        Verb::Delete(delete) => versions::delete(&delete, settings).await,
        Verb::Undelete(undelete) => versions::undelete(&undelete, settings).await,
        Verb::Destroy(destroy) => versions::destroy(&destroy, settings).await,
        Verb::History(history) => history::history(&history, settings).await,
        Verb::Watch(watch) => watch::watch(&watch, settings).await,
        Verb::Metadata(metadata) => metadata::metadata(&metadata, settings).await,
        Verb::Policy(policy) => policy::policy(&policy, settings).await,
        Verb::Agent(agent) => agent::agent(&agent, settings).await,
        Verb::Join(join) => join::join(&join, settings).await,
        Verb::Issuer(issuer) => issuer::issuer(&issuer, settings).await,
        Verb::Allow(allow) => allow::allow(&allow, settings).await,
        Verb::Database(verb) => rotation::databases::databases(&verb, settings).await,
        Verb::Rotation(verb) => rotation::rotations(&verb, settings).await,
        Verb::Gateway(verb) => gateway::gateway(&verb, settings).await,
        Verb::Lease(verb) => lease::leases(&verb, settings).await,
        Verb::Approve(verb) => approve::approve(&verb, settings).await,
        Verb::Notify(verb) => notify::notify(&verb, settings).await,
        Verb::Access(access) => access::access(&access, settings).await,
        Verb::Run(run) => run::run(&run, settings).await,
        Verb::Mcp(mcp) => mcp::mcp(mcp, settings).await,
        Verb::Runs(runs) => runs::runs(&runs, settings),
        Verb::Status(status) => status::status(&status, settings).await,
        Verb::Audit(audit) => audit::audit(&audit, settings).await,
        Verb::Doctor(_) => doctor::doctor(settings).await,
        Verb::Command(command) => command::command(&command, settings).await,
        Verb::Explain(_) | Verb::Completions(_) | Verb::Man(_) => {
            Err(local("this verb needs no cluster and was not run"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_without_a_next_step_gets_that_of_its_code() {
        let next = |error: Error| advised(error).next.clone();
        let exists = next(Error::new(Code::Exists, "this principal id exists or has existed"));
        assert!(exists.is_some_and(|next| next.contains("never reused")));
        assert_eq!(
            next(Error::new(Code::Exists, "x").next("mine")).as_deref(),
            Some("mine")
        );
        assert_eq!(next(Error::new(Code::Local, "x")), None);
    }
}
