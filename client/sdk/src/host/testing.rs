//! The JSON with which a host's test controls its fake cluster.

use serde::Deserialize;
use serde_json::{Value as Json, json};
use symbolon_client::{Code, Error};
use symbolon_settings::errors::usage;

use super::Scope;
use super::fake::FakeCluster;
use super::requests::parse;

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
enum Command {
    Put { path: String },
    AddRole { role: String },
    Fail { target: String, code: String },
    Recover,
    Calls,
}

/// A cluster in memory, which answers all calls of a scope while it is installed.
pub struct Fake {
    cluster: FakeCluster,
    scope: Scope,
}

impl Fake {
    /// Creates an empty cluster for `scope`, but does not install it.
    #[must_use]
    pub fn new(scope: &Scope) -> Self {
        Self {
            cluster: FakeCluster::new(scope.notice_handler()),
            scope: scope.clone(),
        }
    }

    /// Makes this cluster answer the scope's calls. It hides a fake that was installed earlier.
    pub fn install(&self) {
        self.uninstall();
        self.scope.fakes().push(self.cluster.clone());
    }

    /// Undoes [`Self::install`].
    pub fn uninstall(&self) {
        self.scope.fakes().retain(|fake| !fake.is(&self.cluster));
    }

    /// Runs the `command` in this JSON object, and returns its result as JSON. `value` is a secret's value or a URL.
    pub fn control(&self, command: &str, value: &[u8]) -> Result<String, Error> {
        let cluster = &self.cluster;
        let result: Json = match parse(command)? {
            Command::Put { path } => json!(cluster.store(&path, value)?),
            Command::AddRole { role } => json!(cluster.add_role(&role, value)?),
            Command::Fail { target, code } => json!(cluster.fail(&target, parse_code(&code)?)?),
            Command::Recover => {
                cluster.recover();
                Json::Null
            }
            Command::Calls => json!(cluster.calls()),
        };
        Ok(result.to_string())
    }
}

fn parse_code(text: &str) -> Result<Code, Error> {
    let code = Code::ALL.iter().find(|code| code.to_string() == text);
    code.copied()
        .ok_or_else(|| usage("that is not one of this package's errors").next("pass a class such as Denied"))
}
