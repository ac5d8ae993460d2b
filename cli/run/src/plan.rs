//! The first step of a run: connects, works out what the command needs, and waits for approvals.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::long_running::follow_identity_file;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_client::{Client, Rights};
use symbolon_wire::path::Path;

use crate::bindings::{self, Binding, EnvFileBindings};
use crate::child::print_or_defer;
use crate::data::Assignments;
use crate::env_files::{EnvFiles, PlainVariables};
use crate::hidden_files::isolation_for;
use crate::proxy::ProxySpec;
use crate::sandbox::Isolation;
use crate::{Mode, Run};

/// What a run needs from the cluster, and its connection.
pub(crate) struct Plan<'a> {
    pub(crate) run: &'a Run,
    pub(crate) settings: &'a Settings,
    pub(crate) client: Client,
    /// The changes of the client's permissions, if the run renews any access or is an MCP server.
    pub(crate) permissions: Option<Rights>,
    pub(crate) uses_proxy: bool,
    /// The sandbox, before the proxy has added its settings.
    pub(crate) isolation: Option<Isolation>,
    pub(crate) file_bindings: EnvFileBindings,
    pub(crate) plain_variables: PlainVariables,
    pub(crate) rule_sets: Assignments,
}

impl<'a> Plan<'a> {
    /// Plans a run. With `--wait`, this returns once its secrets are approved.
    pub(crate) async fn new(
        run: &'a Run,
        env_files: EnvFiles,
        mode: &Mode,
        settings: &'a Settings,
    ) -> Result<Self, Error> {
        if mode.is_server() && run.restart.is_some() {
            return Err(usage("--restart would end the client's session with its server"));
        }
        // The sandbox reaches other hosts only through the proxy, even if that has no keys.
        let uses_proxy = !run.proxied.apis.is_empty() || env_files.have_apis() || run.proxied.lock;
        let isolation = isolation_for(run, uses_proxy || mode.is_server(), settings)?;
        let given = &run.given;
        let renews_access = uses_proxy || !given.leases.is_empty() || !given.tokens.is_empty() || given.cert.is_some();
        let client = if renews_access || run.restart.is_some() || mode.is_server() {
            let client = connect_without_deadline(settings).await?;
            follow_identity_file(&client, settings, print_or_defer);
            client
        } else {
            run.waiting.connect(settings).await?
        };
        // Start watching permissions before the first read, so that no change is missed.
        let permissions = match renews_access || mode.is_server() {
            true => Some(client.rights().await),
            false => None,
        };

        let mut folder_secrets = BTreeMap::new();
        if run.waiting.wait.is_some() || !given.env_file.is_empty() || mode.is_server() {
            folder_secrets = list_folder_secrets(run, &client).await?;
        }
        let (file_bindings, plain_variables) = env_files.confirm(run, &folder_secrets)?;
        let apis: Vec<&ProxySpec> = run.proxied.apis.iter().chain(&file_bindings.apis).collect();
        let value_paths = value_paths(run, &file_bindings, &folder_secrets);
        let server_secrets = mode.is_server().then(|| value_paths.clone());
        let rule_sets = Assignments::resolve(&client, &run.data, &apis, server_secrets).await?;
        wait_for_approvals(run, value_paths, &apis, &rule_sets, &client).await?;
        Ok(Self {
            run,
            settings,
            client,
            permissions,
            uses_proxy,
            isolation,
            file_bindings,
            plain_variables,
            rule_sets,
        })
    }

    /// Returns the secrets and the folders whose values the command gets. A folder ends with a slash.
    pub(crate) fn watched_paths(&self) -> Vec<String> {
        let folders = self.run.given.env_from.iter();
        let folders = folders.map(|folder| format!("{}/", folder.trim_end_matches('/')));
        let secrets = single_bindings(self.run, &self.file_bindings).map(|binding| binding.path.to_string());
        folders.chain(secrets).collect()
    }

    /// Returns the purpose with which values and leases are requested.
    pub(crate) fn value_purpose(&self) -> String {
        self.rule_sets.value_purpose(&self.run.purpose)
    }
}

/// Returns the variables and files that name one secret each.
fn single_bindings<'a>(run: &'a Run, file_bindings: &'a EnvFileBindings) -> impl Iterator<Item = &'a Binding> {
    let variables = file_bindings.variables.iter().chain(&run.given.env);
    variables.chain(&run.given.files)
}

/// Lists the secrets in the folders that `--env-from` names, keyed by the name of the environment variable that each
/// one sets.
pub(crate) async fn list_folder_secrets(run: &Run, client: &Client) -> Result<BTreeMap<String, Path>, Error> {
    let mut secrets = BTreeMap::new();
    for folder in &run.given.env_from {
        secrets.extend(bindings::from_folder(client, folder).await?);
    }
    Ok(secrets)
}

/// Returns the paths of the secrets and the leases whose values the command gets.
fn value_paths(
    run: &Run,
    file_bindings: &EnvFileBindings,
    folder_secrets: &BTreeMap<String, Path>,
) -> BTreeSet<String> {
    let paths = single_bindings(run, file_bindings)
        .map(|binding| &binding.path)
        .chain(folder_secrets.values());
    let leases = run.given.leases.iter().map(|lease| lease.role.path());
    paths.map(Path::to_string).chain(leases).collect()
}

/// Requests access to all secrets that the child command needs at once, so that one approval covers them all. Then
/// waits for that approval.
async fn wait_for_approvals(
    run: &Run,
    mut paths: BTreeSet<String>,
    apis: &[&ProxySpec],
    rule_sets: &Assignments,
    client: &Client,
) -> Result<(), Error> {
    if run.waiting.wait.is_none() {
        return Ok(());
    }
    paths.extend(
        apis.iter()
            .filter(|api| api.audience.is_none())
            .map(|api| api.path.to_string()),
    );
    paths.extend(rule_sets.secret_paths());
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    let purpose = rule_sets.approval_purpose(&run.purpose);
    run.waiting.await_read_approval(client, &paths, &purpose).await
}
