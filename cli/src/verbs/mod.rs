//! The subcommands ("verbs") of the CLI, one module each.

pub(crate) mod access;
mod access_unused;
pub(crate) mod agent;
mod agent_change;
pub(crate) mod allow;
pub(crate) mod approve;
pub(crate) mod audit;
mod audit_all_logs;
mod audit_baseline;
mod audit_gap;
mod audit_mcp;
mod audit_missing_logs;
mod audit_pin;
mod audit_report;
mod audit_saved_logs;
mod audit_search;
mod audit_siem;
mod audit_siem_files;
pub(crate) mod ca;
pub(crate) mod ceremony;
pub(crate) mod command;
mod command_summary;
pub(crate) mod console;
pub(crate) mod data;
pub(crate) mod dev;
pub(crate) mod docs;
pub(crate) mod doctor;
pub(crate) mod edit;
pub(crate) mod forks;
pub(crate) mod gateway;
mod generated_policies;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod init;
pub(crate) mod issuer;
pub(crate) mod join;
pub(crate) mod lease;
mod least_privilege;
pub(crate) mod list;
mod lost_versions;
pub(crate) mod metadata;
pub(crate) mod node;
mod node_checks;
mod node_roster;
pub(crate) mod notify;
mod notify_anomalies;
mod notify_files;
mod notify_responder;
pub(crate) mod operators;
mod outdated_forbids;
pub(crate) mod policy;
mod policy_files;
mod policy_try;
pub(crate) mod prove;
pub(crate) mod rotation;
mod saving;
pub(crate) mod secrets;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod versions;
pub(crate) mod watch;

use clap::CommandFactory;
use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::settings::{Global, Settings, Variables};
use symbolon_wire::Code;

use crate::args::{Arguments, Verb};
use crate::unknown_key::explain_unknown_key;
use symbolon_cli_common::error_advice::advice;

/// Runs `verb` if it is a subcommand that needs neither settings nor a cluster, so that a broken configuration file
/// cannot stop it. Returns its exit code, or `None` for any other subcommand.
pub(crate) fn run_offline(verb: &Verb, global: &Global, variables: &Variables) -> Result<Option<u8>, Error> {
    match verb {
        Verb::Explain(explain) => docs::explain(explain, &global.output(variables)?).map(Some),
        Verb::Completions(completions) => docs::completions(completions, Arguments::command()).map(Some),
        Verb::Man(man) => docs::man(man, Arguments::command()).map(Some),
        _ => Ok(None),
    }
}

/// Runs a subcommand that needs the settings, and returns its exit code. If it fails, adds advice on the next step to
/// the error.
pub(crate) async fn run(verb: Verb, settings: Settings) -> Result<u8, Error> {
    // A machine that is joining has no identity yet.
    let may_be_joining = matches!(verb, Verb::Join(_) | Verb::Gateway(_));
    let result = dispatch(verb, &settings).await;
    result
        .map_err(|error| command::save_if_outcome_unknown(error, &settings))
        .map_err(|error| {
            if may_be_joining {
                error
            } else {
                explain_unknown_key(error, &settings)
            }
        })
        .map_err(with_default_advice)
}

/// Gives an error the default advice for its error code, unless it already says what to do next.
fn with_default_advice(error: Error) -> Error {
    match error.code {
        // The messages of these errors say everything already.
        Code::Local | Code::Usage => error,
        _ if error.next.is_some() => error,
        code => error.next(advice(code)),
    }
}

/// Calls the function that implements the subcommand `verb`, for subcommands that need the settings.
async fn dispatch(verb: Verb, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Verb::Dev(dev) => dev::dev(&dev, settings).await,
        Verb::Demo(demo) => symbolon_demos::demo(&demo).await,
        Verb::Init(init) => init::init(init, settings),
        Verb::Operator(operator) => operators::operator(operator, settings).await,
        Verb::Node(verb) => node::node(&verb, settings).await,
        Verb::Recover(recover) => symbolon_recovery::recover(&recover, settings).await,
        Verb::Ceremony(ceremony) => ceremony::ceremony(ceremony, settings).await,
        Verb::Identity(verb) => identity::identity(verb, settings),
        Verb::Put(put) => secrets::put(&put, settings).await,
        Verb::Get(get) => secrets::get(&get, settings).await,
        Verb::Edit(edit) => edit::edit(&edit, settings).await,
        Verb::Scan(scan) => symbolon_scan::scan(&scan, settings),
        Verb::Import(import) => symbolon_import::import(&import, settings).await,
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
        Verb::Token(verb) => token::token(&verb, settings).await,
        Verb::Ca(verb) => ca::ca(&verb, settings).await,
        Verb::Cert(cert) => ca::cert(&cert, settings).await,
        Verb::Data(verb) => data::data(&verb, settings).await,
        Verb::Allow(allow) => allow::allow(&allow, settings).await,
        Verb::Database(verb) => rotation::databases::databases(&verb, settings).await,
        Verb::Rotation(verb) => rotation::rotations(&verb, settings).await,
        Verb::Gateway(verb) => gateway::gateway(&verb, settings).await,
        Verb::Lease(verb) => lease::leases(&verb, settings).await,
        Verb::Approve(verb) => approve::approve(&verb, settings).await,
        Verb::Notify(verb) => notify::notify(&verb, settings).await,
        Verb::Access(access) => access::access(&access, settings).await,
        Verb::Run(run) => symbolon_run::run(&run, settings).await,
        Verb::Mcp(mcp) => symbolon_mcp::mcp(mcp, settings).await,
        Verb::Runs(runs) => symbolon_run::runs::runs(&runs, settings),
        Verb::Status(status) => status::status(&status, settings).await,
        Verb::Console(verb) => console::console(&verb, settings).await,
        Verb::Audit(audit) => audit::audit(&audit, settings).await,
        Verb::Doctor(_) => doctor::doctor(settings).await,
        Verb::Command(command) => command::command(&command, settings).await,
        Verb::Explain(_) | Verb::Completions(_) | Verb::Man(_) => {
            Err(local("this command does not use a cluster and was not run"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_without_a_next_step_gets_that_of_its_code() {
        let next = |error: Error| with_default_advice(error).next.clone();
        let advice = next(Error::new(Code::Exists, "this principal id exists or has existed"));
        assert!(advice.is_some_and(|next| next.contains("never reused")));
        assert_eq!(
            next(Error::new(Code::Exists, "x").next("mine")).as_deref(),
            Some("mine")
        );
        assert_eq!(next(Error::new(Code::Local, "x")), None);
    }
}
