//! Chooses a roster while the nodes present different ones. The later one counts, unless a restore has lost it
//! (docs/specs/roster.md).

use super::{Client, Inner, WaitFor, fetch_roster};
use crate::limits::REDIAL_AFTER;
use crate::node::Node;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use symbolon_wire::frame::ALPN_CLIENT;
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1};
use tokio::task::JoinSet;

impl Client {
    /// Returns whether fewer than t nodes have confirmed the newest roster, and another has presented a different one. A
    /// restore may have lost such a roster, so do not save it.
    #[must_use]
    pub fn is_roster_disputed(&self) -> bool {
        self.inner().is_disputed()
    }

    /// Returns a separate client for a later roster, even if too few nodes have it. That reaches a node whose change of
    /// nodes the others have lost in a restore.
    pub async fn with_later_roster(&self) -> Option<Self> {
        let inner = self.inner();
        let mut hosts = inner.known_hosts();
        for status in self.status().await.into_iter().filter_map(|(_, status)| status.ok()) {
            hosts.extend(
                status
                    .moved
                    .into_iter()
                    .take(inner.nodes.len())
                    .map(|moved| moved.address),
            );
        }
        let own_version = inner.net.roster.version;
        let initial_state = inner
            .for_other_roster(&hosts, move |roster| roster.version > own_version)
            .await?;
        Some(Self { initial_state })
    }
}

impl Inner {
    /// Fetches a newer roster and connects to its nodes. Returns `None` if either step fails, or if that roster is lost.
    pub(super) async fn connect_to_newer_roster(&self) -> Option<Arc<Self>> {
        let (hosts, is_newer) = (
            self.known_hosts(),
            created_after(&self.net.roster, self.net.roster.version),
        );
        let next = self.for_other_roster(&hosts, is_newer).await?;
        let result = next.connect_nodes(WaitFor::Threshold).await;
        // After a lost move, a node with this roster is not at the address that the newer one names.
        let is_left_behind = |node: &Arc<Node>| node.is_connected() && next.net.roster.node(node.index).is_some();
        next.net
            .has_seen_other_roster
            .fetch_or(self.nodes.iter().any(is_left_behind), Ordering::AcqRel);
        let better = next.resolve_dispute(self.net.roster.version, &hosts).await;
        better
            .or(result.ok().map(|()| next))
            .filter(|chosen| is_newer(&chosen.net.roster))
    }

    /// If this roster is disputed, connects to the nodes of a better one, whose version is at least `min_version`.
    pub(super) async fn resolve_dispute(&self, min_version: u64, hosts: &[String]) -> Option<Arc<Self>> {
        if self.net.roster.version == 0 || !self.is_disputed() {
            return None;
        }
        // In an ordinary change, the nodes switch within a moment.
        tokio::time::sleep(REDIAL_AFTER).await;
        let confirmation = tokio::time::timeout(REDIAL_AFTER, self.reaches_quorum_among(&self.nodes));
        if confirmation.await == Ok(true) {
            return None;
        }
        let (mut latest, mut is_reachable) = (None, false);
        while let Some(later) = latest
            .as_deref()
            .unwrap_or(self)
            .fetch_later_created(min_version, hosts)
            .await
        {
            is_reachable = later.connect_nodes(WaitFor::Threshold).await.is_ok();
            latest = Some(later);
        }
        let restored = latest
            .as_deref()
            .unwrap_or(self)
            .connect_to_restored_roster(min_version, hosts)
            .await;
        restored.or(latest.filter(|_| is_reachable))
    }

    /// Fetches a roster that was created after this disputed one.
    async fn fetch_later_created(&self, min_version: u64, hosts: &[String]) -> Option<Arc<Self>> {
        if !self.is_disputed() || !self.net.roster_changed.load(Ordering::Acquire) {
            return None;
        }
        let is_later = created_after(&self.net.roster, min_version);
        self.for_other_roster(&[hosts, &self.known_hosts()].concat(), is_later)
            .await
    }

    /// Connects to the nodes of an earlier roster that outvotes this disputed one.
    async fn connect_to_restored_roster(&self, mut min_version: u64, hosts: &[String]) -> Option<Arc<Self>> {
        let own_version = self.net.roster.version;
        while min_version < own_version && self.is_disputed() {
            let is_earlier = move |roster: &Roster| (min_version..own_version).contains(&roster.version);
            let earlier = self.for_other_roster(hosts, is_earlier).await?;
            let is_ancestor = self.net.rosters.of_hash(&earlier.net.roster.hash).is_some();
            if is_ancestor && earlier.outvotes(self).await && self.is_disputed() {
                return Some(earlier);
            }
            // A node that was replaced long ago may have answered first.
            min_version = earlier.net.roster.version + 1;
        }
        None
    }

    /// Includes the roster's nodes, because the hosts in the cluster's address may have been removed long ago.
    fn known_hosts(&self) -> Vec<String> {
        let members = self.net.roster.nodes.iter().map(|node| node.address.clone());
        self.endpoint.hosts().iter().cloned().chain(members).collect()
    }

    /// Returns whether fewer than t nodes are connected, and another one has presented a different roster.
    pub(super) fn is_disputed(&self) -> bool {
        self.net.has_seen_other_roster.load(Ordering::Acquire)
            && self.nodes.iter().filter(|node| node.is_connected()).count() < self.threshold()
    }

    /// Returns whether t nodes that may reject the roster of `later` still have this one.
    ///
    /// The nodes that it has replaced may have been stolen. They count only if they are too few to decrypt anything, and if
    /// no node is known to serve under `later`.
    async fn outvotes(&self, later: &Self) -> bool {
        let (staying, replaced): (Vec<_>, Vec<_>) = self
            .nodes
            .iter()
            .cloned()
            .partition(|node| later.net.roster.node(node.index).is_some());
        self.reaches_quorum_among(&staying).await
            || (1..self.threshold()).contains(&replaced.len())
                && self.reaches_quorum_among(&self.nodes).await
                && later.has_only_booting_nodes().await
    }

    async fn reaches_quorum_among(&self, nodes: &[Arc<Node>]) -> bool {
        let mut connect_tasks = JoinSet::new();
        for node in nodes.iter().map(Arc::clone) {
            connect_tasks.spawn(async move { node.get_or_connect().await.is_ok() });
        }
        let mut missing_count = self.threshold();
        while (1..=connect_tasks.len()).contains(&missing_count) {
            missing_count -= usize::from(matches!(connect_tasks.join_next().await, Some(Ok(true))));
        }
        missing_count == 0
    }

    /// Returns whether some node answers under this roster, and each that does is still waiting for the others.
    async fn has_only_booting_nodes(&self) -> bool {
        let connected = self.nodes.iter().filter(|node| node.is_connected());
        let connected: Vec<u16> = connected.map(|node| node.index).collect();
        // Unlike a request for the status, this one is answered even if the node does not know the client.
        let request = Kind::Operators(v1::OperatorsRequest::default());
        let answers = self
            .ask_all::<v1::OperatorsReply>(request, self.net.options.connect_timeout / 2)
            .await;
        let mut has_booting_node = false;
        for (index, answer) in answers {
            match answer.map_err(|error| error.code) {
                Err(Code::Booting) => has_booting_node = true,
                Err(Code::Unreachable | Code::Timeout | Code::NotTheNode | Code::Sealed)
                    if !connected.contains(&index) => {}
                _ => return false,
            }
        }
        has_booting_node
    }

    /// Fetches a wanted roster from `hosts`, and returns a state for it that has no connection yet.
    async fn for_other_roster(
        &self,
        hosts: &[String],
        is_wanted: impl Fn(&Roster) -> bool + Copy + Send + 'static,
    ) -> Option<Arc<Self>> {
        let options = &self.net.options;
        let newest = fetch_roster(hosts, self.endpoint.genesis(), options, ALPN_CLIENT, is_wanted)
            .await
            .ok()?;
        let next = Self::new(
            newest,
            Arc::clone(&self.net.identity),
            options.clone(),
            self.endpoint.clone(),
        )
        .ok()?;
        Some(Arc::new(next))
    }
}

/// Returns a test for rosters that were created after `known`, and have at least `min_version`. Versions alone give no
/// order, because operators repeat a change that a restore has lost.
fn created_after(known: &Roster, min_version: u64) -> impl Fn(&Roster) -> bool + Copy + use<> {
    let known_order = (known.created_ms, known.version);
    move |roster| roster.version >= min_version && (roster.created_ms, roster.version) > known_order
}
