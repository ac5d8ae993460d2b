//! A connection to a cluster that can neither read a value nor sign a change.

use symbolon_audit::scan::index_at_log_time;
use symbolon_baseline::{NetworkNames, Watcher};
use symbolon_cert::CaSettings;
use symbolon_client::{AuditPage, AuditRange, Client, Error};
use symbolon_gateway::overdue::OverdueReport;
use symbolon_gateway::summary::{StoredSummary, list_summaries};
use symbolon_wire::operators::Operators;
use symbolon_wire::path::Path;
use symbolon_wire::v1;

use crate::nodes::{Answer, Topology};
use crate::snapshot::Certificates;

/// A cluster client that is limited to names, metadata, permissions and audit logs. It never gives out the client that
/// it wraps, so code that has only this type cannot do more.
#[derive(Debug, Clone)]
pub struct ReadOnly(Client);

impl ReadOnly {
    /// Wraps a client.
    pub fn new(client: Client) -> Self {
        Self(client)
    }

    /// Lists at most `limit` names in `folder` that sort after `after`. The nodes log this request.
    pub async fn list(&self, folder: &str, after: &str, limit: u32) -> Result<v1::ListReply, Error> {
        self.0.list(folder, after, limit).await
    }

    /// Returns the versions and metadata of a secret. The nodes log this request.
    pub async fn metadata(&self, path: &str) -> Result<v1::MetadataReply, Error> {
        self.0.metadata(path).await
    }

    /// Lists the rotated secrets with their summaries. The nodes log these requests.
    pub async fn rotations(&self) -> Result<Vec<(Path, Result<StoredSummary, Error>)>, Error> {
        list_summaries(&self.0).await
    }

    /// Returns the name of the identity that makes the requests.
    pub(crate) fn own_name(&self) -> String {
        let login = self.0.login();
        login.map_or_else(|| self.0.identity().name().to_owned(), |login| login.name)
    }

    pub(crate) fn is_among(&self, operators: &Operators) -> bool {
        let own_id = self.0.identity().principal();
        operators.list.iter().any(|operator| operator.id == own_id)
    }

    pub(crate) fn topology(&self) -> Topology {
        self.0.roster().into()
    }

    /// Returns the nodes that were replaced. Their audit logs have left the cluster with them.
    pub(crate) fn replaced_nodes(&self) -> Result<Vec<u16>, Error> {
        symbolon_audit::scan::replaced_nodes(&self.0)
    }

    /// Returns the operators that the roster names. Unlike [`Self::operators`], this needs no quorum.
    pub(crate) fn roster_operators(&self) -> Operators {
        Operators::of_roster(self.0.roster())
    }

    pub(crate) async fn operators(&self) -> Result<Operators, Error> {
        self.0.operators().await
    }

    pub(crate) async fn status(&self) -> Vec<Answer> {
        self.0.status().await
    }

    pub(crate) async fn principals(&self) -> Result<Vec<v1::Principal>, Error> {
        Ok(self.0.principals().await?.principals)
    }

    pub(crate) async fn policies(&self) -> Result<v1::PoliciesReply, Error> {
        self.0.policies().await
    }

    /// Returns the pending requests that the caller may approve.
    pub(crate) async fn attempts(&self) -> Result<Vec<v1::Attempt>, Error> {
        self.0.attempts().await
    }

    /// Returns the active approvals that the caller has given, holds, or could give.
    pub(crate) async fn holders(&self) -> Result<Vec<v1::Holder>, Error> {
        self.0.holders("").await
    }

    pub(crate) async fn overdue_report(&self) -> Result<OverdueReport, Error> {
        OverdueReport::read(&self.0).await
    }

    pub(crate) async fn certificates(&self, now_ms: u64) -> Result<Certificates, Error> {
        let ca = CaSettings::fetch(&self.0).await?;
        if !ca.is_set_up() {
            return Ok(Certificates::default());
        }
        let records = self.0.certificates(false).await?;
        Ok(Certificates {
            states: records.iter().map(|record| ca.state_of(record)).collect(),
            records,
            lifetime_s: ca.lifetime_s(),
            ca_warnings: symbolon_cert::ca::warnings(&ca, now_ms),
        })
    }

    /// Checks the keys for JWTs, and compares them with those that the issuer's URL serves.
    pub(crate) async fn token_warnings(&self) -> Result<Vec<String>, Error> {
        symbolon_token::keys::warnings(&self.0).await
    }

    /// Returns a reader of the logs that continues the baselines in the file at `path`.
    pub(crate) fn watcher(&self, path: &std::path::Path, names: NetworkNames) -> Result<Watcher, Error> {
        Watcher::open(self.0.clone(), path, names)
    }

    pub(crate) async fn audit_size(&self, node: u16) -> Result<u64, Error> {
        self.0.audit_size(node).await
    }

    pub(crate) async fn audit(&self, node: u16, range: AuditRange) -> Result<AuditPage, Error> {
        self.0.audit_entries(node, range).await
    }

    /// Returns the index of the first entry before `end` whose log time is `time_ms` or later.
    pub(crate) async fn index_at_log_time(&self, node: u16, end: u64, time_ms: u64) -> Result<u64, Error> {
        index_at_log_time(&self.0, node, end, time_ms).await
    }
}
