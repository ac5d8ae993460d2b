//! Repairs this node's lost fragments with the help of t other nodes (docs/specs/repair.md).

use crate::fragments::FragmentEvent;
use crate::machine::ViewAdapter;
use crate::member::Member;
use crate::repair_helper::named;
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

/// How long a helper may take for all dealings of one request.
const HELPER_TIMEOUT: Duration = Duration::from_secs(5);

/// A version whose fragment this node lacks.
#[derive(Debug, Clone)]
pub(crate) struct MissingFragment {
    pub(crate) secret: SecretId,
    pub(crate) version: u64,
    /// The log index of the dealing.
    pub(crate) index: u64,
    /// The digest of the dealing.
    pub(crate) digest: Hash,
    /// Whether this node has an unproven fragment of this version.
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

/// The fragment that one set of helpers produced.
struct HelperSetResult {
    set: Vec<u16>,
    fragment: Fragment,
    proven: bool,
}

/// The progress of the repair of one fragment.
#[derive(Default)]
struct FragmentRepair {
    tried: Vec<HelperSetResult>,
    /// The helpers that cannot help with this fragment.
    refused: BTreeSet<u16>,
    regained: Option<RepairedFragment>,
}

impl FragmentRepair {
    fn is_proven(&self) -> bool {
        matches!(self.regained, Some(RepairedFragment::Proven(_)))
    }

    /// Returns each set of helpers that was tried, and whether it produced the right s_r, or `None` until a fragment is
    /// proven. Blinding numbers are ignored, because an author who deals badly can spoil them for some sets.
    fn verdicts(&self) -> Option<Vec<(&[u16], bool)>> {
        let right = self.tried.iter().find(|tried| tried.proven)?;
        let verdict = |tried| {
            let HelperSetResult { set, fragment, .. }: &HelperSetResult = tried;
            (set.as_slice(), fragment.has_scalar_of(&right.fragment))
        };
        Some(self.tried.iter().map(verdict).collect())
    }
}

/// One run of fragment repair, with its knowledge about the helpers.
pub(crate) struct RepairRun {
    helpers: BTreeMap<u16, Helper>,
    /// All sets of t helpers. Sets with a node that sent wrong parts come last.
    sets: Vec<Vec<u16>>,
    unreachable_helpers: BTreeSet<u16>,
    /// Whether any set has answered.
    pub(crate) answered: bool,
}

impl RepairRun {
    /// Starts a run with all nodes that may help, each with its boot from the log.
    pub(crate) fn new(member: &Member) -> Self {
        let shown = member.shown.load();
        let others = member.peers.nodes().into_iter();
        let booted = others.filter(|node| !member.is_excluded(*node)).filter_map(|node| {
            let boot = shown.boots.get(&node)?.counter;
            Some((node, Helper { node, boot }))
        });
        let helpers: BTreeMap<u16, Helper> = booted.collect();
        let candidates: Vec<u16> = helpers.keys().copied().collect();
        let mut sets = helper_sets(&candidates, member.roster.threshold);
        let liars = member.holdings.liars();
        sets.sort_by_key(|set| set.iter().any(|node| liars.contains(node)));
        Self {
            helpers,
            sets,
            unreachable_helpers: BTreeSet::new(),
            answered: false,
        }
    }

    /// Asks the other nodes to compute these fragments, and passes the results on to be stored. Returns how many were
    /// repaired.
    pub(crate) async fn regain(
        &mut self,
        member: &Member,
        missing: &[MissingFragment],
        events: &mpsc::UnboundedSender<FragmentEvent>,
    ) -> u64 {
        let mut attempts: Vec<FragmentRepair> = missing.iter().map(|_| FragmentRepair::default()).collect();
        // The first pass uses only proven fragments. The second uses any fragments, for the dealings that remain.
        for unproven in [false, true] {
            let open = |attempt: &FragmentRepair| match unproven {
                false => !attempt.is_proven(),
                true => attempt.regained.is_none(),
            };
            for set in self.sets.clone() {
                self.round(member, missing, &mut attempts, (&set, unproven), open).await;
            }
            attempts.iter_mut().for_each(|attempt| attempt.refused.clear());
        }
        self.identify_faulty_helper(member, missing, &mut attempts).await;
        let mut regained = 0;
        for (missing, attempt) in missing.iter().zip(attempts) {
            let proven = attempt.is_proven();
            if let Some(fragment) = attempt.regained.filter(|_| proven || !missing.unproven) {
                regained += 1;
                // The receiver is gone only while the node stops.
                let _ = events.send(FragmentEvent::RepairedFragment(missing.clone(), fragment));
            }
        }
        regained
    }

    /// Asks one set of helpers for all fragments that are still `open`.
    async fn round(
        &mut self,
        member: &Member,
        missing: &[MissingFragment],
        attempts: &mut [FragmentRepair],
        (set, unproven): (&[u16], bool),
        open: impl Fn(&FragmentRepair) -> bool,
    ) {
        let can_help = |attempt: &FragmentRepair| set.iter().all(|node| !attempt.refused.contains(node));
        let wanted: Vec<usize> = (0..attempts.len())
            .filter(|place| {
                attempts
                    .get(*place)
                    .is_some_and(|attempt| open(attempt) && can_help(attempt))
            })
            .collect();
        let mut session = [0; 32];
        if wanted.is_empty()
            || set.iter().any(|node| self.unreachable_helpers.contains(node))
            || member.host.random(&mut session).is_err()
        {
            return;
        }
        let helpers = set.iter().filter_map(|node| self.helpers.get(node).copied());
        let Ok(repair) = Repair::new(session, member.node, helpers.collect()) else {
            return;
        };
        let dealing = |place: &usize| {
            let missing = missing.get(*place)?;
            Some(v1::Dealing {
                secret: missing.secret.bytes().to_vec().into(),
                version: missing.version,
                digest: missing.digest.to_vec().into(),
            })
        };
        let request = v1::Repair {
            session: session.to_vec().into(),
            helpers: named(&repair),
            dealings: wanted.iter().filter_map(dealing).collect(),
            unproven,
        };
        let requests = set.iter().map(async |node| {
            let kind = peer_request::Kind::Repair(request.clone());
            member.peers.ask_for_secret(*node, kind, HELPER_TIMEOUT).await
        });
        let mut answers = Vec::new();
        for (node, answer) in set.iter().zip(join_all(requests).await) {
            match answer {
                Ok((peer_response::Result::Repaired(answer), parts)) => {
                    let parts = HelperParts::of(&answer, &parts, wanted.len());
                    let refused = wanted.iter().zip(parts.iter().flat_map(|parts| &parts.0));
                    for (position, _) in refused.filter(|(_, part)| part.is_none()) {
                        if let Some(attempt) = attempts.get_mut(*position) {
                            attempt.refused.insert(*node);
                        }
                    }
                    answers.extend(parts);
                }
                // This helper may need the mask key of another helper that did not respond.
                Ok((peer_response::Result::Error(refused), _)) => {
                    tracing::debug!(node, why = refused.message, "a node does not help to repair fragments");
                }
                Ok(_) => {}
                Err(_) => drop(self.unreachable_helpers.insert(*node)),
            }
        }
        if answers.len() < set.len() {
            return;
        }
        self.answered = true;
        for (nth, position) in wanted.iter().enumerate() {
            let parts = answers.iter().map(|parts| parts.0.get(nth)?.as_ref());
            let (Some(parts), Some(attempt)) = (parts.collect::<Option<Vec<_>>>(), attempts.get_mut(*position)) else {
                continue;
            };
            let fragment = RepairPart::sum(parts);
            let record = missing.get(*position).and_then(|missing| missing.record(member));
            let (Some(record), Some(holder)) = (record, member.holder.load_full()) else {
                continue;
            };
            match holder.take_back(&record, &session, &fragment) {
                Ok(regained) => {
                    let proven = matches!(regained, RepairedFragment::Proven(_));
                    if attempt.regained.is_none() || proven {
                        attempt.regained = Some(regained);
                    }
                    attempt.tried.push(HelperSetResult {
                        set: set.to_vec(),
                        fragment,
                        proven,
                    });
                }
                Err(fault) => tracing::error!(%fault, "a repaired fragment cannot be checked"),
            }
            tokio::task::yield_now().await;
        }
    }

    /// Identifies a helper that sends wrong parts. If some sets produced a right fragment and others a wrong one, this
    /// tries all sets, and blames the helper with whom the fragment is always wrong and without whom it is always
    /// right.
    async fn identify_faulty_helper(
        &mut self,
        member: &Member,
        missing: &[MissingFragment],
        attempts: &mut [FragmentRepair],
    ) {
        let contradicts = |attempt: &FragmentRepair| {
            let verdicts = attempt.verdicts().unwrap_or_default();
            verdicts.iter().any(|(_, right)| !right)
        };
        let Some(position) = attempts.iter().position(contradicts) else {
            return;
        };
        let (Some(missing), Some(attempt)) = (missing.get(position), attempts.get_mut(position)) else {
            return;
        };
        let single_missing = std::slice::from_ref(missing);
        let single_attempt = std::slice::from_mut(attempt);
        for set in self.sets.clone() {
            let untried = |attempt: &FragmentRepair| attempt.tried.iter().all(|tried| tried.set != set);
            self.round(member, single_missing, single_attempt, (&set, false), untried)
                .await;
        }
        let verdicts = attempt.verdicts().unwrap_or_default();
        let tried_all_sets = verdicts.len() == self.sets.len();
        let mut helpers = self.helpers.keys();
        let liar =
            helpers.find(|node| tried_all_sets && verdicts.iter().all(|(set, right)| set.contains(node) != *right));
        match liar {
            Some(node) => tracing::error!(node, "a node gives wrong parts of fragments"),
            None => tracing::error!("one of the other nodes gave a wrong part of a fragment"),
        }
        member.holdings.blame(liar.copied());
    }
}

/// One helper's parts, one for each requested dealing. An entry is `None` if the helper cannot help with it.
struct HelperParts(Vec<Option<RepairPart>>);

impl HelperParts {
    fn of(answer: &v1::Repaired, parts: &SecretBytes, wanted: usize) -> Option<Self> {
        let mut chunks = parts.expose().chunks_exact(64);
        let refused: BTreeSet<usize> = answer
            .refused
            .iter()
            .filter_map(|place| usize::try_from(*place).ok())
            .collect();
        let part = |place: usize| match refused.contains(&place) {
            true => Some(None),
            false => RepairPart::from_slice(chunks.next()?).map(Some),
        };
        (0..wanted).map(part).collect::<Option<_>>().map(Self)
    }
}
