//! The machines that members run on, and how a member boots on one.

use crate::clock::Clock;
use crate::environment::Environment;
use crate::equivocation;
use crate::error::BootError;
use crate::history::{EventKind, Leaf};
use crate::limits::{RETAINED_LOG_ENTRIES, SNAPSHOT_INTERVAL_BYTES, SNAPSHOT_INTERVAL_ENTRIES};
use crate::observe;
use crate::recording_machine::RecordingMachine;
use crate::rng::SeededRng;
use crate::transport::{MemberServer, PeerTransport};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use symbolon_consensus::{Settings, StoreFault};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{Ed25519SigningKey, SigningKey};
use symbolon_custody::boot::{self, PublicKeys};
use symbolon_custody::fragments::Holder;
use symbolon_node_core::fences::Fences;
use symbolon_node_core::sabotage::Misbehavior;
use symbolon_node_core::succession::known_rosters;
use symbolon_node_core::{
    AuditMode, Boot, Host, Member, MemberParts, NoIssuerKeySource, NoUnsealKeys, PendingAuditEntries, StartError,
    increment_boot_counter, keep_own_boots,
};
use symbolon_store::{AuditLog, MemoryDisk, Options, Store};
use symbolon_wire::audit;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::roster::Roster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;
use tokio::sync::mpsc;

/// The parts of a machine that survive a reboot: the disk, the clock, and the HSM token's keys.
pub(crate) struct Hardware {
    pub(crate) node: u16,
    pub(crate) disk: MemoryDisk,
    pub(crate) clock: Clock,
    pub(crate) identity: Arc<SigningKey>,
    /// X-Wing seed of the epoch.
    pub(crate) seed: [u8; 32],
    pub(crate) state_key: [u8; 32],
    /// The node's storage key for the epoch (E_e).
    pub(crate) storage_key: [u8; 32],
    /// The machine's random generator: no boot repeats the numbers of an earlier one.
    pub(crate) rng: Mutex<SeededRng>,
}

/// The clocks and the randomness of one boot.
struct SimulatedHost {
    clock: Clock,
    rng: Mutex<SeededRng>,
}

impl Host for SimulatedHost {
    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn boot_ms(&self) -> u64 {
        self.clock.boot_ms()
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), String> {
        self.rng.lock().fill(bytes);
        Ok(())
    }
}

/// The private keys of one boot, and its signed boot statement.
pub(crate) struct BootCredentials {
    pub(crate) signing: SigningKey,
    pub(crate) checkpoint: Ed25519SigningKey,
    pub(crate) statement: v1::BootKeys,
}

fn secret(bytes: &[u8; 32]) -> Secret<32> {
    Secret::fill(|to: &mut [u8; 32]| *to = *bytes)
}

impl Hardware {
    /// Derives a random stream for `purpose` that no other boot shares.
    fn derive_rng(&self, purpose: &str) -> SeededRng {
        SeededRng::new(u64::from_be_bytes(self.rng.lock().bytes()), purpose)
    }

    /// Opens the store on this machine's disk.
    pub(crate) fn open_store(&self, environment: &Environment) -> Result<Store, StoreFault> {
        let nonces = Box::new(self.derive_rng("nonces of an opened store").into_inner());
        let mut options = Options::new(secret(&self.state_key), Arc::clone(&environment.provider) as _, nonces);
        options.reserve_bytes = 1;
        Store::open_in_memory(&self.disk, options)
    }

    /// Generates the keys of a boot. It uses the portable signing keys, because their signatures are deterministic.
    pub(crate) fn generate_boot_keys(&self, roster: &Roster, signer: &Signer) -> BootCredentials {
        let (signing, tls, checkpoint) = {
            let mut rng = self.rng.lock();
            let signing = SigningKey::generate(rng.inner_mut());
            let tls = SigningKey::generate(rng.inner_mut());
            (signing, tls, Ed25519SigningKey::generate(rng.inner_mut()))
        };
        let keys = PublicKeys {
            signing: signing.verifying_key(),
            tls: tls.verifying_key(),
            checkpoint: &checkpoint.verifying_key(),
        };
        let identity = |message: &[u8]| Ok::<_, Infallible>(self.identity.sign(message));
        let level = symbolon_state::levels::max_supported();
        let result = boot::statement(signer, roster, keys, level, identity, |message| {
            Ok(signing.sign(message))
        });
        let Ok(statement) = result;
        BootCredentials {
            signing,
            checkpoint,
            statement,
        }
    }

    /// Boots a member: opens its disk, generates new keys, and lets it take part in the cluster. `on_exit` is called
    /// when it stops taking part. If `previous` is a member that ran under another roster, the new member continues
    /// that boot.
    pub(crate) async fn boot(
        &self,
        environment: &Arc<Environment>,
        previous: Option<Arc<Member>>,
        on_exit: impl FnOnce(&StartError) + Send + 'static,
    ) -> Result<Arc<Member>, BootError> {
        let (node, initial_rosters) = (self.node, &environment.succession.rosters);
        let (store, rosters, boot, legacy) = match previous {
            Some(previous) => {
                let (rosters, boot, legacy) = previous.hand_over().await?;
                (Arc::clone(&previous.store), rosters, boot, Some(legacy))
            }
            None => {
                let store = Arc::new(self.open_store(environment)?);
                record_audit_log(node, &store.audit()?, environment)?;
                let rosters = known_rosters(&store, initial_rosters)?;
                let boot = self.new_boot(&store, rosters.newest()).await?;
                (store, rosters, boot, None)
            }
        };
        let rosters = Arc::new(rosters);
        let holder = Holder::new(
            Arc::new(Epochs::of(&rosters).map_err(StartError::from)?),
            node,
            secret(&self.storage_key),
            &secret(&self.seed),
            Arc::clone(&environment.provider) as _,
        )?;
        let signer = boot.signer;
        let mut consensus = Settings::new(node.into(), environment.roster.cluster.0, environment.roster.hash);
        consensus.log_kept = RETAINED_LOG_ENTRIES;
        let (peers, replaced_by) = PeerTransport::new(environment, rosters.newest(), &boot.statement);
        let malice = environment
            .liar(node)
            .map_or_else(Misbehavior::default, |liar| Misbehavior {
                lies: Some(liar.lies.clone()),
                serving: liar.lie_to_clients.clone(),
                corrupts_repair_parts: liar.corrupts_repairs,
                withholds_heads: liar.silent,
                fake_heads: liar
                    .two_faced
                    .then(|| equivocation::create_boots(self, environment, &signer)),
            });
        let (audit_sender, audit_receiver) = mpsc::unbounded_channel();
        let observer_environment = Arc::clone(environment);
        let member = Member::start(MemberParts {
            initial_rosters: Arc::clone(initial_rosters),
            identity: Arc::clone(&self.identity) as _,
            handover: legacy,
            host: Arc::new(SimulatedHost {
                clock: self.clock.clone(),
                rng: Mutex::new(self.derive_rng("a member")),
            }),
            provider: Arc::clone(&environment.provider),
            fences: Arc::new(Fences::open(store.local(), rosters.newest())?),
            store,
            holder,
            boot,
            rosters,
            peers: Arc::new(peers),
            consensus,
            snapshot_entries: SNAPSHOT_INTERVAL_ENTRIES,
            snapshot_bytes: SNAPSHOT_INTERVAL_BYTES,
            audit: AuditMode::Durable,
            archive: None,
            audit_channel: (audit_sender, PendingAuditEntries::new(audit_receiver)),
            token: "simulated".to_owned(),
            issuer_key_source: Arc::new(NoIssuerKeySource),
            unseal: Arc::new(NoUnsealKeys),
            restored_ms: 0,
            address: String::new(),
            observe: Box::new(move |machine| Box::new(RecordingMachine::new(machine, node, observer_environment))),
            malice,
        });
        let member = member.await?;

        // Connect the member to the network, and start its background tasks.
        let boot = signer.boot_counter;
        environment.recorder.record(EventKind::Started { node, boot });
        let server = MemberServer::new(Arc::clone(&member), Arc::clone(environment));
        environment
            .net
            .join(node, &member.boot.statement, Arc::new(server), member.tasks.clone());
        member
            .tasks
            .spawn(observe::watch_member(Arc::clone(&member), Arc::clone(environment)));
        let taking_part = Arc::clone(&member);
        member.tasks.spawn(async move {
            if let Err(error) = taking_part.participate(replaced_by).await {
                on_exit(&error);
            }
        });
        Ok(member)
    }
}

impl Hardware {
    /// Increments the boot counter and generates the new boot's keys.
    async fn new_boot(&self, store: &Store, roster: &Roster) -> Result<Boot, BootError> {
        let signer = Signer {
            cluster: roster.cluster,
            node: self.node,
            boot_counter: increment_boot_counter(store, self.node).await?,
        };
        let keys = self.generate_boot_keys(roster, &signer);
        let earlier = |boot_counter| {
            let signer = Signer { boot_counter, ..signer };
            Ok::<_, StartError>(self.generate_boot_keys(roster, &signer).statement)
        };
        keep_own_boots(store, &keys.statement, earlier).await?;
        Ok(Boot {
            signer,
            own_key: keys.signing.verifying_key().clone(),
            signing: Arc::new(keys.signing),
            checkpoint: Arc::new(keys.checkpoint),
            statement: keys.statement,
        })
    }
}

/// Records the content of a node's audit log in the history.
pub(crate) fn record_audit_log(node: u16, log: &AuditLog, environment: &Environment) -> Result<(), BootError> {
    let page_size = usize::try_from(AUDIT_PAGE_MAX).unwrap_or(usize::MAX);
    let mut leaves = Vec::new();
    loop {
        let from = u64::try_from(leaves.len()).unwrap_or(u64::MAX);
        let batch = log.leaves(from, page_size)?;
        if batch.is_empty() {
            break;
        }
        for bytes in batch {
            let index = u64::try_from(leaves.len()).unwrap_or(u64::MAX);
            let leaf = audit::decode(bytes.into()).map_err(|_| BootError::Leaf { index })?;
            leaves.push(Leaf {
                request: leaf.request_hash.as_ref().try_into().unwrap_or_default(),
                client_key: leaf.client_key.as_ref().try_into().unwrap_or_default(),
                allowed: leaf.allowed && leaf.action == "read",
                version: leaf.version,
            });
        }
    }
    environment.recorder.record(EventKind::Kept { node, leaves });
    Ok(())
}
