//! Generates the audit entries of a company's agents, hour by hour, with harmless changes and labelled attacks.
//!
//! All rates here are assumptions. They were not measured at any real company.

use std::net::Ipv4Addr;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use symbolon_audit::follow::Entry;
use symbolon_baseline::limits::{DAY_MS, HOUR_MS};
use symbolon_baseline::{NamedRange, NetworkNames};
use symbolon_wire::Code;
use symbolon_wire::v1::AuditLeaf;

pub(crate) const DAYS: u64 = 180;
/// Attacks begin, and alarms are counted, from this day on.
pub(crate) const FIRST_COUNTED_DAY: u64 = 35;
pub(crate) const START_MS: u64 = 20_000 * DAY_MS;

// The probabilities of harmless changes, for one agent and day.
const MOVE: f64 = 0.05 / 30.0;
const NEW_FOLDER_WITH_NEW_PERMISSION: f64 = 0.2 / 30.0;
const NEW_FOLDER_WITH_OLD_PERMISSION: f64 = 0.05 / 30.0;
const BULK_READ: f64 = 0.03 / 30.0;
const BROKEN_DEPLOYMENT: f64 = 0.03 / 30.0;
const RUN_BY_HAND: f64 = 0.5 / 30.0;
/// The share of moves that lead to a range that the company has not named.
const UNANNOUNCED_MOVES: f64 = 0.05;
/// The probability of an attack, for one agent and day. It is far too high, to give enough samples.
const ATTACK: f64 = 0.2 / 30.0;
/// The share of agents that are registered at some later time.
const LATECOMERS: f64 = 0.2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Server,
    Pod,
    BehindNatPool,
    OfficeAssistant,
    NightlyJob,
    WeeklyJob,
    MonthlyJob,
    Laptop,
    HostedCi,
}

/// Each kind with its share of the agents, in per cent.
const MIX: [(Kind, usize); 9] = [
    (Kind::Server, 25),
    (Kind::Pod, 25),
    (Kind::BehindNatPool, 10),
    (Kind::OfficeAssistant, 12),
    (Kind::NightlyJob, 12),
    (Kind::WeeklyJob, 6),
    (Kind::MonthlyJob, 2),
    (Kind::Laptop, 4),
    (Kind::HostedCi, 4),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Attack {
    /// A copy of the key reads one usual secret from another network.
    Theft,
    /// The agent's own machine reads many secrets.
    Sweep,
    /// The agent's own machine tries paths that it may not read.
    Probe,
    /// The agent's own machine reads one usual secret.
    QuietUse,
}

struct Agent {
    name: String,
    kind: Kind,
    first_day: u64,
    /// A number that shifts the agent's schedule.
    phase: u64,
    /// The first address of the agent's range.
    home: u32,
    paths: Vec<String>,
    /// The two nodes that its client prefers.
    nodes: [u16; 2],
}

/// What one agent does in one hour.
pub(crate) struct Episode {
    pub(crate) agent: String,
    pub(crate) kind: Kind,
    pub(crate) time_ms: u64,
    pub(crate) attack: Option<Attack>,
    pub(crate) entries: Vec<Entry>,
}

pub(crate) struct Company {
    rng: ChaCha8Rng,
    agents: Vec<Agent>,
}

impl Company {
    pub(crate) fn new(seed: u64, agent_count: usize) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let kinds = MIX.iter().flat_map(|(kind, share)| std::iter::repeat_n(*kind, *share));
        let new_agent = |(number, kind)| Agent {
            name: format!("spiffe://acme/agent/{number}"),
            kind,
            first_day: if rng.random_bool(LATECOMERS) {
                rng.random_range(0..DAYS)
            } else {
                0
            },
            phase: rng.random_range(0..1_000),
            home: company_range(&mut rng, kind),
            paths: (0..rng.random_range(1..=6))
                .map(|key| format!("team{number}/key{key}"))
                .collect(),
            nodes: [[1, 2], [1, 3], [2, 3]][number % 3],
        };
        let agents = kinds.cycle().take(agent_count).enumerate().map(new_agent).collect();
        Self { rng, agents }
    }

    /// Returns names for the ranges from which [`company_range`] chooses.
    pub(crate) fn network_names() -> NetworkNames {
        let site = |site| {
            [
                format!("site{site}=198.18.{}.0/19", site * 32),
                format!("cluster{site}=10.{site}.0.0/16"),
            ]
        };
        let ranges = (0..8).flat_map(site).map(|text| text.parse::<NamedRange>());
        NetworkNames(ranges.flatten().collect())
    }

    pub(crate) fn registered_count(&self, day: u64) -> usize {
        self.agents.iter().filter(|agent| agent.first_day <= day).count()
    }

    /// Returns the episodes of one day, by time.
    pub(crate) fn day(&mut self, day: u64) -> Vec<Episode> {
        let mut episodes = Vec::new();
        for agent in self.agents.iter_mut().filter(|agent| agent.first_day <= day) {
            agent.work(&mut self.rng, day, &mut episodes);
            if day >= FIRST_COUNTED_DAY && self.rng.random_bool(ATTACK) {
                episodes.push(agent.attack(&mut self.rng, day));
            }
        }
        episodes.sort_by_key(|episode| episode.time_ms);
        episodes
    }
}

fn company_range(rng: &mut ChaCha8Rng, kind: Kind) -> u32 {
    match kind {
        Kind::Pod => Ipv4Addr::new(10, rng.random_range(0..8), 0, 0).into(),
        _ => Ipv4Addr::new(198, 18, rng.random_range(0..64) * 4, 0).into(),
    }
}

fn foreign_range(rng: &mut ChaCha8Rng) -> u32 {
    Ipv4Addr::new(rng.random_range(11..100), rng.random(), rng.random_range(0..64) * 4, 0).into()
}

impl Agent {
    fn work(&mut self, rng: &mut ChaCha8Rng, day: u64, episodes: &mut Vec<Episode>) {
        let day_ms = START_MS + day * DAY_MS;
        if rng.random_bool(MOVE) {
            self.home = match rng.random_bool(UNANNOUNCED_MOVES) {
                true => foreign_range(rng),
                false => company_range(rng, self.kind),
            };
        }
        let has_new_permission = rng.random_bool(NEW_FOLDER_WITH_NEW_PERMISSION);
        if has_new_permission {
            let mut episode = self.episode(day_ms, None);
            episode.entries = change(
                "applyPolicies",
                "policies/2",
                &format!("changed {}", self.policy_file()),
                day_ms,
            );
            episodes.push(episode);
        }
        if has_new_permission || rng.random_bool(NEW_FOLDER_WITH_OLD_PERMISSION) {
            self.paths.push(format!("project{day}/key"));
        }

        let mut hours = self.hours(rng, day);
        hours.extend(rng.random_bool(RUN_BY_HAND).then(|| rng.random_range(0..24)));
        let travel = (self.kind == Kind::Laptop && rng.random_bool(0.2)).then(|| foreign_range(rng));
        for hour in &hours {
            let mut episode = self.episode(day_ms + hour * HOUR_MS + rng.random_range(1..HOUR_MS), None);
            let address = travel.unwrap_or_else(|| self.address(rng));
            for path in self.paths.iter().filter(|_| rng.random_bool(0.8)).collect::<Vec<_>>() {
                self.request(rng, &mut episode, address, path, true);
            }
            if rng.random_bool(BULK_READ / hours.len() as f64) {
                self.read_many(rng, &mut episode, address, 20..60, true);
            }
            if rng.random_bool(BROKEN_DEPLOYMENT / hours.len() as f64) {
                self.read_many(rng, &mut episode, address, 2..9, false);
            }
            episodes.push(episode);
        }
    }

    fn hours(&self, rng: &mut ChaCha8Rng, day: u64) -> Vec<u64> {
        let is_weekday = day % 7 < 5;
        let start = (self.phase + rng.random_range(0..2)) % 24;
        let mut some = |hours: std::ops::Range<u64>, share| hours.filter(|_| rng.random_bool(share)).collect();
        match self.kind {
            Kind::Server | Kind::Pod | Kind::BehindNatPool => some(0..24, 0.4),
            Kind::OfficeAssistant | Kind::Laptop if is_weekday => some(8..18, 0.6),
            Kind::HostedCi if is_weekday => some(8..18, 0.3),
            Kind::NightlyJob => vec![start],
            Kind::WeeklyJob if (day + self.phase).is_multiple_of(7) => vec![start],
            Kind::MonthlyJob if (day + self.phase).is_multiple_of(30) => vec![start],
            _ => Vec::new(),
        }
    }

    fn address(&self, rng: &mut ChaCha8Rng) -> u32 {
        match self.kind {
            Kind::Pod => self.home + rng.random_range(1..1 << 16),
            // Three networks of the pool share the load, and a fourth is a rarely used reserve.
            Kind::BehindNatPool if rng.random_bool(0.0005) => self.home + 3 * 256 + 1,
            Kind::BehindNatPool => self.home + rng.random_range(0..3 * 256),
            Kind::HostedCi => foreign_range(rng),
            _ => self.home + 7,
        }
    }

    fn attack(&self, rng: &mut ChaCha8Rng, day: u64) -> Episode {
        let attack = match rng.random_range(0..6) {
            0 => Attack::Sweep,
            1 => Attack::Probe,
            2 => Attack::QuietUse,
            _ => Attack::Theft,
        };
        let mut episode = self.episode(START_MS + day * DAY_MS + rng.random_range(0..DAY_MS), Some(attack));
        let address = if attack == Attack::Theft {
            foreign_range(rng)
        } else {
            self.home + 7
        };
        match attack {
            Attack::Sweep => self.read_many(rng, &mut episode, address, 15..200, true),
            Attack::Probe => self.read_many(rng, &mut episode, address, 5..30, false),
            Attack::Theft | Attack::QuietUse => {
                for path in self.paths.iter().take(1) {
                    self.request(rng, &mut episode, address, path, true);
                }
            }
        }
        episode
    }

    fn read_many(
        &self,
        rng: &mut ChaCha8Rng,
        episode: &mut Episode,
        address: u32,
        count: std::ops::Range<u32>,
        is_allowed: bool,
    ) {
        let first_path = self.paths.first().map_or("", String::as_str);
        for number in 0..rng.random_range(count) {
            self.request(rng, episode, address, &format!("{first_path}-{number}"), is_allowed);
        }
    }

    fn episode(&self, time_ms: u64, attack: Option<Attack>) -> Episode {
        Episode {
            agent: self.name.clone(),
            kind: self.kind,
            time_ms,
            attack,
            entries: Vec::new(),
        }
    }

    fn policy_file(&self) -> String {
        format!("policies/{}.cedar", self.name.replace(['/', ':'], "-"))
    }

    fn request(&self, rng: &mut ChaCha8Rng, episode: &mut Episode, address: u32, path: &str, is_allowed: bool) {
        let leaf = Box::new(AuditLeaf {
            local_time_ms: episode.time_ms,
            principal_name: self.name.clone(),
            source: Ipv4Addr::from(address).to_string(),
            action: "read".to_owned(),
            resource: path.to_owned(),
            allowed: is_allowed,
            code: if is_allowed { 0 } else { Code::Denied as u32 },
            policies: vec![format!("permit \"own\"  {}:1", self.policy_file())],
            ..AuditLeaf::default()
        });
        // A client asks the third node if it is denied, or if a node is slow.
        let nodes = if !is_allowed || rng.random_bool(0.02) {
            &[1, 2, 3][..]
        } else {
            &self.nodes
        };
        episode.entries.extend(nodes.iter().map(|&node| Entry {
            node,
            index: 0,
            leaf: leaf.clone(),
        }));
    }
}

/// Returns the entries with which all nodes record a signed change.
pub(crate) fn change(action: &str, resource: &str, description: &str, time_ms: u64) -> Vec<Entry> {
    let leaf = Box::new(AuditLeaf {
        local_time_ms: time_ms,
        log_time_ms: time_ms,
        action: action.to_owned(),
        resource: resource.to_owned(),
        purpose: description.to_owned(),
        allowed: true,
        policies: vec!["signed by op".to_owned()],
        ..AuditLeaf::default()
    });
    (1..=3)
        .map(|node| Entry {
            node,
            index: 0,
            leaf: leaf.clone(),
        })
        .collect()
}
