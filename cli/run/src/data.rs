//! `run --data`: finds the rule sets for personal data that apply to a run, and opens them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::str::FromStr;
use std::sync::Arc;

use clap::Args;
use futures::future::{join_all, pending, try_join_all};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::marks::PROXY_MARK;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::renewal::Schedule;
use symbolon_client::voucher::marked;
use symbolon_client::{Client, Rights};
use symbolon_data::{
    ApiFilter, Finder, PromptFilter, RuleSet, Session, SessionOptions, is_hidden_metadata, read_attached_rule_set,
};
use symbolon_proxy::apis::{KeyPlacement, Service};
use symbolon_proxy::data_filter::DataFilter;

use crate::Run;
use crate::child::print_or_defer;
use crate::proxy::ProxySpec;

#[derive(Debug, Args)]
#[command(next_help_heading = "Personal data")]
#[group(skip)]
pub(super) struct Options {
    /// Tokenize an API's responses or a model's prompts with this rule set, or without API=, an MCP server's results;
    /// a key from data add --key needs no option (repeatable)
    #[arg(id = "data", long, value_name = "[API=]RULES")]
    pub(super) requests: Vec<RulesRequest>,
    /// Program that finds further names in free text and prompts
    #[arg(long, value_name = "PROGRAM")]
    pub(super) finder: Option<String>,
}

impl Options {
    /// Returns these options for [`Run::protections`].
    pub(super) fn protections(&self) -> impl Iterator<Item = String> {
        let rule_sets = self.requests.iter().map(|request| match &request.api {
            Some(api) => format!("--data for {api}"),
            None => "--data".to_owned(),
        });
        rule_sets.chain(self.finder.iter().map(|_| "--finder".to_owned()))
    }
}

/// An argument of `--data`.
#[derive(Debug, Clone)]
pub(super) struct RulesRequest {
    /// The API, or `None` for the results of an MCP server's tools.
    api: Option<String>,
    rule_set: RuleSet,
}

impl FromStr for RulesRequest {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (api, name) = text
            .split_once('=')
            .map_or((None, text), |(api, name)| (Some(api.to_owned()), name));
        Ok(Self {
            api,
            rule_set: name.parse()?,
        })
    }
}

/// The rule sets of a run. In place of an API's name, `None` stands for an MCP server's results.
pub(super) struct Assignments {
    by_api: BTreeMap<Option<String>, RuleSet>,
    /// The API and the path of each secret whose metadata the run may read.
    visible_secrets: Vec<(Option<String>, String)>,
}

impl Assignments {
    /// Combines `--data` with the metadata of the APIs' keys and of `server_secrets`. Those are the secrets that an MCP
    /// server gets, or `None` if the command is no MCP server.
    pub(super) async fn resolve(
        client: &Client,
        options: &Options,
        apis: &[&ProxySpec],
        server_secrets: Option<BTreeSet<String>>,
    ) -> Result<Self, Error> {
        for request in &options.requests {
            match &request.api {
                None if server_secrets.is_none() => {
                    let next = format!("write --data API={}", request.rule_set);
                    return Err(usage("--data needs the name of a proxied API, except for an MCP server").next(next));
                }
                Some(name) if apis.iter().all(|api| api.name() != name) => {
                    return Err(usage(format!("--data names {name}, but no --proxy does")).next("check its spelling"));
                }
                _ => {}
            }
        }
        let api_keys = apis.iter().filter(|api| api.audience.is_none());
        let api_keys = api_keys.map(|api| (Some(api.name().to_owned()), api.path.to_string()));
        let secrets = api_keys.chain(server_secrets.into_iter().flatten().map(|path| (None, path)));
        let lookups = secrets.map(async |(api, path)| match read_attached_rule_set(client, &path).await {
            Err(error) if is_hidden_metadata(&error) => Ok(None),
            result => result.map(|rule_set| Some((api, path, rule_set))),
        });
        let mut from_metadata = Vec::new();
        let mut visible_secrets = Vec::new();
        for (api, path, rule_set) in while_waiting("reading", try_join_all(lookups))
            .await?
            .into_iter()
            .flatten()
        {
            visible_secrets.push((api.clone(), path));
            from_metadata.extend(rule_set.map(|rule_set| RulesRequest { api, rule_set }));
        }

        let mut assignments = BTreeMap::new();
        for RulesRequest { api, rule_set } in from_metadata.into_iter().chain(options.requests.iter().cloned()) {
            if let Some(other) = assignments
                .insert(api.clone(), rule_set.clone())
                .filter(|other| *other != rule_set)
            {
                let subject = api.unwrap_or_else(|| "the server".to_owned());
                return Err(usage(format!(
                    "{subject} cannot have both the rule sets {other} and {rule_set}"
                ))
                .because("a secret's metadata names a rule set too, and --data cannot replace it"));
            }
        }
        if options.finder.is_some() && assignments.is_empty() {
            return Err(usage("--finder has no effect, because no rule set applies").next("add --data API=RULES"));
        }
        Ok(Self {
            by_api: assignments,
            visible_secrets,
        })
    }

    /// Returns the path of each secret whose metadata the run may read, and the rule set that the run applies for it.
    pub(super) fn visible_secrets(&self) -> impl Iterator<Item = (&str, Option<&RuleSet>)> {
        self.visible_secrets
            .iter()
            .map(|(api, path)| (path.as_str(), self.by_api.get(api)))
    }

    /// Returns the purpose for reading the key of `api`. Policies can require its mark.
    pub(super) fn key_purpose(&self, words: &str, api: &str) -> String {
        // As one mark, neither part is cut off with a long purpose.
        match self.by_api.get(&Some(api.to_owned())) {
            Some(rule_set) => marked(words, &format!("{}] [{PROXY_MARK}", rule_set.mark())),
            None => marked(words, PROXY_MARK),
        }
    }

    /// Returns the purpose for reading the values that the command gets.
    pub(super) fn value_purpose(&self, words: &str) -> String {
        self.by_api
            .get(&None)
            .map_or_else(|| words.to_owned(), |rule_set| marked(words, &rule_set.mark()))
    }

    /// Returns the purpose for requesting approval of all secrets together.
    pub(super) fn approval_purpose(&self, words: &str) -> String {
        self.rule_sets()
            .into_iter()
            .fold(words.to_owned(), |words, rule_set| marked(&words, &rule_set.mark()))
    }

    pub(super) fn rule_sets(&self) -> BTreeSet<&RuleSet> {
        self.by_api.values().collect()
    }

    /// Returns the paths of the rules and the keys.
    pub(super) fn secret_paths(&self) -> impl Iterator<Item = String> {
        self.rule_sets().into_iter().flat_map(RuleSet::secret_paths)
    }

    /// Starts the finder, and reads the rules and the keys of each rule set.
    pub(super) async fn open(&self, client: &Client, run: &Run) -> Result<Sessions, Error> {
        let finder = match &run.data.finder {
            Some(command) => Some(Arc::new(
                while_waiting("starting the finder", Finder::start(command)).await?,
            )),
            None => None,
        };
        let options = SessionOptions {
            purpose: run.purpose.clone(),
            finder,
            serves_prompts: true,
            print: print_or_defer,
        };
        let for_tools = self.by_api.get(&None);
        if let Some((Some(api), rule_set)) = self
            .by_api
            .iter()
            .find(|(api, rule_set)| api.is_some() && Some(*rule_set) == for_tools)
        {
            print_or_defer(&format!(
                "warning: {rule_set} applies both to {api} and to the server's results, so data from {api} is tokenized twice, and cannot be revealed"
            ));
        }
        let mut sessions = Sessions::default();
        for rule_set in self.rule_sets() {
            let session =
                Arc::new(while_waiting("reading the rules", Session::open(rule_set, client, options.clone())).await?);
            let users = self.by_api.iter().filter(|(_, other)| *other == rule_set);
            sessions
                .by_api
                .extend(users.map(|(api, _)| (api.clone(), Arc::clone(&session))));
            sessions.all.iter().for_each(|other| session.connect(other));
            sessions.all.push(session);
        }
        Ok(sessions)
    }
}

/// The open rule sets of a run. APIs with the same rule set share what it has seen.
#[derive(Default)]
pub(super) struct Sessions {
    all: Vec<Arc<Session>>,
    by_api: BTreeMap<Option<String>, Arc<Session>>,
}

impl Sessions {
    /// Returns the proxy's filter for an API, if it has a rule set.
    pub(super) fn filter_for(&self, api: &Service) -> Result<Option<Arc<dyn DataFilter>>, Error> {
        let Some(session) = self.by_api.get(&Some(api.name.clone())).cloned() else {
            return Ok(None);
        };
        if api.sites.iter().any(|site| site.placement == KeyPlacement::Aws) {
            return Err(usage(format!(
                "rules for personal data cannot be applied to {}, whose requests are signed",
                api.name
            )));
        }
        Ok(Some(match api.is_model {
            true => Arc::new(PromptFilter(session)),
            false => Arc::new(ApiFilter::new(session)),
        }))
    }

    /// Returns the rule set for an MCP server's results.
    pub(super) fn for_tools(&self) -> Option<Arc<Session>> {
        self.by_api.get(&None).cloned()
    }

    /// Follows changes of the rules and of the permissions for as long as the command runs.
    pub(super) async fn keep_current(&self, permissions: Option<&Rights>, schedule: Schedule) -> Infallible {
        if let Some(permissions) = permissions {
            join_all(
                self.all
                    .iter()
                    .map(|session| session.keep_current(permissions.clone(), schedule)),
            )
            .await;
        }
        pending().await
    }
}
