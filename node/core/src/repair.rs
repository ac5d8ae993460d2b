//! Repairs this node's lost fragments with the help of t other nodes (docs/specs/repair.md).

use crate::fragments::FragmentEvent;
use crate::machine::ViewAdapter;
use crate::member::Member;
use crate::repair_helper::helper_messages;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{Fragment, Helper, Repair, RepairPart, helper_sets};
use symbolon_crypto::secret::SecretBytes;
use symbolon_custody::repair::RepairedFragment;
use symbolon_state::query;
use symbolon_state::records::VersionRecord;
use symbolon_wire::ids::SecretId;
use symbolon_wire::v1::{self, peer_request, peer_response};
use tokio::sync::mpsc;

/// How long to wait for another node to answer one request to help repair fragments. The timeout covers all fragments
/// in the request.
const HELPER_TIMEOUT: Duration = Duration::from_secs(5);

/// A version of a secret whose fragment this node lacks.
#[derive(Debug, Clone)]
pub(crate) struct MissingFragment {
    pub(crate) secret: SecretId,
    pub(crate) version: u64,
    /// The log index of the dealing.
    pub(crate) index: u64,
    /// The digest of the dealing to which the missing fragment belongs.
    pub(crate) digest: Hash,
    /// Whether this node already has a repaired fragment of this version that it could not verify against the dealing.
    pub(crate) unproven: bool,
}

impl MissingFragment {
    pub(crate) fn of(secret: SecretId, record: &VersionRecord, unproven: bool) -> Option<Self> {
        Some(Self {
            secret,
            version: record.version,
            index: record.log_index,
            digest: record.dd.as_ref().try_into().ok()?,
            unproven,
        })
    }

    fn record(&self, member: &Member) -> Option<VersionRecord> {
        let reader = member.store.reader();
        let lookup = query::version(&ViewAdapter::new(&reader), self.secret, self.version);
        let (record, _) = lookup.ok()??;
        (record.log_index == self.index).then_some(record)
    }
}

/// The result of one attempt to repair a lost fragment: the fragment that one set of t other nodes recomputed.
struct HelperSetResult {
    set: Vec<u16>,
    fragment: Fragment,
    proven: bool,
}

/// The progress of the repair of one fragment.
#[derive(Default)]
struct FragmentRepair {
    results: Vec<HelperSetResult>,
    /// The other nodes that cannot help to repair this fragment.
    refusing_helpers: BTreeSet<u16>,
    repaired: Option<RepairedFragment>,
}

impl FragmentRepair {
    fn is_proven(&self) -> bool {
        matches!(self.repaired, Some(RepairedFragment::Proven(_)))
    }

    /// Returns each set of helper nodes that was tried, and whether it produced the correct Shamir share. Returns
    /// `None` until some set has produced a fragment that verifies against the dealing.
    ///
    /// The blinding values that accompany the shares are not compared, because a writer's incorrect dealing can corrupt
    /// them for some sets.
    fn verdicts(&self) -> Option<Vec<(&[u16], bool)>> {
        let correct = self.results.iter().find(|result| result.proven)?;
        let verdict = |result| {
            let HelperSetResult { set, fragment, .. }: &HelperSetResult = result;
            (set.as_slice(), fragment.has_scalar_of(&correct.fragment))
        };
        Some(self.results.iter().map(verdict).collect())
    }
}

/// One attempt to recover this node's lost fragments with the help of other nodes. It tracks the nodes that may help,
/// and what is known about their availability.
pub(crate) struct RepairRun {
    helpers: BTreeMap<u16, Helper>,
    /// All combinations of t other nodes that could repair a fragment together. Those with a node that has sent wrong
    /// data come last.
    sets: Vec<Vec<u16>>,
    unreachable_helpers: BTreeSet<u16>,
    /// Whether at least one set of t helper nodes has answered in full.
    pub(crate) any_set_answered: bool,
}

impl RepairRun {
    /// Starts a run that recovers this node's lost fragments with the help of other nodes. A node can help if the
    /// replicated log records a boot of it, and it is not excluded for signing conflicting histories.
    pub(crate) fn new(member: &Member) -> Self {
        let published = member.published.load();
        let others = member.peers.nodes().into_iter();
        let booted = others.filter(|node| !member.is_excluded(*node)).filter_map(|node| {
            let boot = published.boots.get(&node)?.counter;
            Some((node, Helper { node, boot }))
        });
        let helpers: BTreeMap<u16, Helper> = booted.collect();
        let candidates: Vec<u16> = helpers.keys().copied().collect();
        let mut sets = helper_sets(&candidates, member.roster.threshold);
        let faulty_helpers = member.inventory.faulty_helpers();
        sets.sort_by_key(|set| set.iter().any(|node| faulty_helpers.contains(node)));
        Self {
            helpers,
            sets,
            unreachable_helpers: BTreeSet::new(),
            any_set_answered: false,
        }
    }

    /// Repairs the `missing` fragments with the help of the other nodes, and sends the results to `events` to be
    /// stored. Returns the number of repaired fragments.
    pub(crate) async fn repair_fragments(
        &mut self,
        member: &Member,
        missing: &[MissingFragment],
        events: &mpsc::UnboundedSender<FragmentEvent>,
    ) -> u64 {
        let mut attempts: Vec<FragmentRepair> = missing.iter().map(|_| FragmentRepair::default()).collect();
        // The first pass uses only proven fragments. The second uses any fragments, for the dealings that remain.
        for unproven in [false, true] {
            let is_pending = |attempt: &FragmentRepair| match unproven {
                false => !attempt.is_proven(),
                true => attempt.repaired.is_none(),
            };
            for set in self.sets.clone() {
                self.try_helper_set(member, missing, &mut attempts, (&set, unproven), is_pending)
                    .await;
            }
            attempts.iter_mut().for_each(|attempt| attempt.refusing_helpers.clear());
        }
        self.identify_faulty_helper(member, missing, &mut attempts).await;
        let mut repaired_count = 0;
        for (missing, attempt) in missing.iter().zip(attempts) {
            let proven = attempt.is_proven();
            if let Some(fragment) = attempt.repaired.filter(|_| proven || !missing.unproven) {
                repaired_count += 1;
                // The receiver is gone only while the node stops.
                let _ = events.send(FragmentEvent::RepairedFragment(missing.clone(), fragment));
            }
        }
        repaired_count
    }

    /// Asks the nodes in `set` to help recompute this node's `missing` fragments, and records the results in
    /// `attempts`. Only fragments for which `is_pending` returns true are requested. If `unproven` is set, those nodes
    /// may also use fragments of their own that could not be verified.
    async fn try_helper_set(
        &mut self,
        member: &Member,
        missing: &[MissingFragment],
        attempts: &mut [FragmentRepair],
        (set, unproven): (&[u16], bool),
        is_pending: impl Fn(&FragmentRepair) -> bool,
    ) {
        let can_help = |attempt: &FragmentRepair| set.iter().all(|node| !attempt.refusing_helpers.contains(node));
        let positions: Vec<usize> = (0..attempts.len())
            .filter(|position| {
                attempts
                    .get(*position)
                    .is_some_and(|attempt| is_pending(attempt) && can_help(attempt))
            })
            .collect();
        let mut session = [0; 32];
        if positions.is_empty()
            || set.iter().any(|node| self.unreachable_helpers.contains(node))
            || member.host.random(&mut session).is_err()
        {
            return;
        }

        let helpers = set.iter().filter_map(|node| self.helpers.get(node).copied());
        let Ok(repair) = Repair::new(session, member.node, helpers.collect()) else {
            return;
        };
        let dealing = |position: &usize| {
            let missing = missing.get(*position)?;
            Some(v1::Dealing {
                secret: missing.secret.bytes().to_vec().into(),
                version: missing.version,
                digest: missing.digest.to_vec().into(),
            })
        };
        let request = v1::Repair {
            session: session.to_vec().into(),
            helpers: helper_messages(&repair),
            dealings: positions.iter().filter_map(dealing).collect(),
            unproven,
        };

        // Ask all helpers concurrently.
        let requests = set.iter().map(async |node| {
            let kind = peer_request::Kind::Repair(request.clone());
            member.peers.ask_for_secret(*node, kind, HELPER_TIMEOUT).await
        });
        let mut answers = Vec::new();
        for (node, answer) in set.iter().zip(join_all(requests).await) {
            match answer {
                Ok((peer_response::Result::Repaired(answer), parts)) => {
                    let parts = HelperParts::of(&answer, &parts, positions.len());
                    let parts_by_position = positions.iter().zip(parts.iter().flat_map(|parts| &parts.0));
                    for (position, _) in parts_by_position.filter(|(_, part)| part.is_none()) {
                        if let Some(attempt) = attempts.get_mut(*position) {
                            attempt.refusing_helpers.insert(*node);
                        }
                    }
                    answers.extend(parts);
                }
                // This helper may need the mask key of another helper that did not respond.
                Ok((peer_response::Result::Error(rejection), _)) => {
                    tracing::debug!(node, why = rejection.message, "a node did not help to repair fragments");
                }
                Ok(_) => {}
                Err(_) => drop(self.unreachable_helpers.insert(*node)),
            }
        }
        if answers.len() < set.len() {
            return;
        }

        // Combine the helpers' parts into fragments, and verify each one.
        self.any_set_answered = true;
        for (nth, position) in positions.iter().enumerate() {
            let parts = answers.iter().map(|parts| parts.0.get(nth)?.as_ref());
            let (Some(parts), Some(attempt)) = (parts.collect::<Option<Vec<_>>>(), attempts.get_mut(*position)) else {
                continue;
            };
            let fragment = RepairPart::sum(parts);
            let record = missing.get(*position).and_then(|missing| missing.record(member));
            let (Some(record), Some(holder)) = (record, member.holder.load_full()) else {
                continue;
            };
            match holder.seal_repaired(&record, &session, &fragment) {
                Ok(repaired) => {
                    let proven = matches!(repaired, RepairedFragment::Proven(_));
                    if attempt.repaired.is_none() || proven {
                        attempt.repaired = Some(repaired);
                    }
                    attempt.results.push(HelperSetResult {
                        set: set.to_vec(),
                        fragment,
                        proven,
                    });
                }
                Err(fault) => tracing::error!(%fault, "failed to verify a repaired fragment"),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Identifies a node that sends wrong data when it helps to repair fragments. If some sets of helping nodes
    /// produced a correct fragment and others a wrong one, this tries all sets. A node is blamed if every set that
    /// includes it gives a wrong result, and every other set a correct one.
    async fn identify_faulty_helper(
        &mut self,
        member: &Member,
        missing: &[MissingFragment],
        attempts: &mut [FragmentRepair],
    ) {
        let has_wrong_result = |attempt: &FragmentRepair| {
            let verdicts = attempt.verdicts().unwrap_or_default();
            verdicts.iter().any(|(_, is_correct)| !is_correct)
        };
        let Some(position) = attempts.iter().position(has_wrong_result) else {
            return;
        };
        let (Some(missing), Some(attempt)) = (missing.get(position), attempts.get_mut(position)) else {
            return;
        };
        let single_missing = std::slice::from_ref(missing);
        let single_attempt = std::slice::from_mut(attempt);
        for set in self.sets.clone() {
            let untried = |attempt: &FragmentRepair| attempt.results.iter().all(|result| result.set != set);
            self.try_helper_set(member, single_missing, single_attempt, (&set, false), untried)
                .await;
        }
        let verdicts = attempt.verdicts().unwrap_or_default();
        let tried_all_sets = verdicts.len() == self.sets.len();
        let mut helpers = self.helpers.keys();
        let faulty_helper = helpers.find(|node| {
            tried_all_sets
                && verdicts
                    .iter()
                    .all(|(set, is_correct)| set.contains(node) != *is_correct)
        });
        match faulty_helper {
            Some(node) => tracing::error!(node, "a node sent invalid parts of fragments"),
            None => tracing::error!("one of the other nodes sent an invalid part of a fragment"),
        }
        member.inventory.record_faulty_helper(faulty_helper.copied());
    }
}

/// One helper node's masked contributions to a fragment repair, one for each requested dealing. An entry is `None` if
/// the node cannot help with that dealing.
struct HelperParts(Vec<Option<RepairPart>>);

impl HelperParts {
    fn of(answer: &v1::Repaired, parts: &SecretBytes, dealing_count: usize) -> Option<Self> {
        let mut chunks = parts.expose().as_chunks::<64>().0.iter();
        let refused: BTreeSet<usize> = answer
            .refused
            .iter()
            .filter_map(|position| usize::try_from(*position).ok())
            .collect();
        let part = |position: usize| match refused.contains(&position) {
            true => Some(None),
            false => RepairPart::from_slice(chunks.next()?).map(Some),
        };
        (0..dealing_count).map(part).collect::<Option<_>>().map(Self)
    }
}
