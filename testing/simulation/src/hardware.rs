//! The machines that members run on, and how a member boots on one.

use crate::clock::Clock;
use crate::environment::Site;
use crate::equivocation;
use crate::error::BootError;
use crate::history::{EventKind, Leaf};
use crate::limits::{LOG_KEPT, MARK_BYTES, MARK_EVERY};
use crate::observe;
use crate::recording_machine::Watched;
use crate::rng::Dice;
use crate::transport::{Door, Way};
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use symbolon_consensus::{Settings, StoreFault};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{Ed25519SigningKey, SigningKey};
use symbolon_custody::boot::{self, PublicKeys};
use symbolon_custody::fragments::Holder;
use symbolon_node_core::fences::Fences;
use symbolon_node_core::sabotage::Malice;
use symbolon_node_core::succession::known_rosters;
use symbolon_node_core::{
    AuditMode, Boot, Host, Member, NoIssuerKeySource, NoUnsealKeys, Parts, PendingAuditEntries, StartError, count_boot,
    keep_own_boots,
};
use symbolon_store::{AuditLog, MemoryDisk, Options, Store};
use symbolon_wire::audit;
use symbolon_wire::epochs::Epochs;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::roster::Roster;
use symbolon_wire::statements::Signer;
use symbolon_wire::v1;
use tokio::sync::mpsc;

/// What survives a reboot: the disk, the clock, and the token's keys.
pub(crate) struct Hardware {
    pub(crate) node: u16,
    pub(crate) disk: MemoryDisk,
    pub(crate) clock: Clock,
    pub(crate) identity: Arc<SigningKey>,
    /// X-Wing seed of the epoch.
    pub(crate) seed: [u8; 32],
    pub(crate) state_key: [u8; 32],
    /// E_e.
    pub(crate) storage_key: [u8; 32],
    /// The machine's random generator: no boot repeats the numbers of an earlier one.
    pub(crate) dice: Mutex<Dice>,
}

/// The clocks and the randomness of one boot.
struct Running {
    clock: Clock,
    dice: Mutex<Dice>,
}

impl Host for Running {
    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    fn boot_ms(&self) -> u64 {
        self.clock.boot_ms()
    }

    fn random(&self, bytes: &mut [u8]) -> Result<(), String> {
        self.dice.lock().fill(bytes);
        Ok(())
    }
}

/// The secret halves of a boot's keys, and its statement.
pub(crate) struct Keys {
    pub(crate) signing: SigningKey,
    pub(crate) checkpoint: Ed25519SigningKey,
    pub(crate) statement: v1::BootKeys,
}

fn secret(bytes: &[u8; 32]) -> Secret<32> {
    Secret::fill(|to: &mut [u8; 32]| *to = *bytes)
}

impl Hardware {
    /// More dice for one purpose, which no other boot throws.
    fn dice(&self, purpose: &str) -> Dice {
        Dice::new(u64::from_be_bytes(self.dice.lock().bytes()), purpose)
    }

    /// Opens the store on its disk.
    pub(crate) fn open(&self, site: &Site) -> Result<Store, StoreFault> {
        let nonces = Box::new(self.dice("nonces of an opened store").into_rng());
        let mut options = Options::new(secret(&self.state_key), Arc::clone(&site.provider) as _, nonces);
        options.reserve_bytes = 1;
        Store::open_in_memory(&self.disk, options)
    }

    /// Makes the keys of a boot. The portable keys sign: their signatures are deterministic.
    pub(crate) fn keys(&self, roster: &Roster, signer: &Signer) -> Keys {
        let (signing, tls, checkpoint) = {
            let mut dice = self.dice.lock();
            let signing = SigningKey::generate(dice.rng());
            let tls = SigningKey::generate(dice.rng());
            (signing, tls, Ed25519SigningKey::generate(dice.rng()))
        };
        let keys = PublicKeys {
            signing: signing.verifying_key(),
            tls: tls.verifying_key(),
            checkpoint: &checkpoint.verifying_key(),
        };
        let identity = |message: &[u8]| Ok::<_, Infallible>(self.identity.sign(message));
        let level = symbolon_state::levels::known();
        let made = boot::statement(signer, roster, keys, level, identity, |message| {
            Ok(signing.sign(message))
        });
        let Ok(statement) = made;
        Keys {
            signing,
            checkpoint,
            statement,
        }
    }

    /// Boots a member: opens its disk, makes new keys, and lets it take part. `ended` is called if it takes part no more. If there was
    /// a member `before` with another roster, its boot goes on.
    pub(crate) async fn boot(
        &self,
        site: &Arc<Site>,
        before: Option<Arc<Member>>,
        ended: impl FnOnce(&StartError) + Send + 'static,
    ) -> Result<Arc<Member>, BootError> {
        let (node, begun) = (self.node, &site.succession.rosters);
        let (store, rosters, boot, legacy) = match before {
            Some(before) => {
                let (rosters, boot, legacy) = before.hand_over(begun).await?;
                (Arc::clone(&before.store), rosters, boot, Some(legacy))
            }
            None => {
                let store = Arc::new(self.open(site)?);
                note_audit(node, &store.audit()?, site)?;
                let rosters = known_rosters(&store, begun)?;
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
            Arc::clone(&site.provider) as _,
        )?;
        let signer = boot.signer;
        let mut consensus = Settings::new(node.into(), site.roster.cluster.0, site.roster.hash);
        consensus.log_kept = LOG_KEPT;
        let (way, replaced_by) = Way::new(site, rosters.newest(), &boot.statement);
        let malice = site.liar(node).map_or_else(Malice::default, |liar| Malice {
            lies: Some(liar.lies.clone()),
            serving: liar.serving.clone(),
            spoils: liar.spoils,
            silent: liar.silent,
            faces: liar.two_faced.then(|| equivocation::make(self, site, &signer)),
        });
        let (deeds, done) = mpsc::unbounded_channel();
        let watched = Arc::clone(site);
        let member = Member::start(Parts {
            begun: Arc::clone(begun),
            identity: Arc::clone(&self.identity) as _,
            legacy,
            host: Arc::new(Running {
                clock: self.clock.clone(),
                dice: Mutex::new(self.dice("a member")),
            }),
            provider: Arc::clone(&site.provider),
            fences: Arc::new(Fences::open(store.local(), rosters.newest())?),
            store,
            holder,
            boot,
            rosters,
            peers: Arc::new(way),
            consensus,
            snapshot_entries: MARK_EVERY,
            snapshot_bytes: MARK_BYTES,
            audit: AuditMode::Durable,
            archive: None,
            deeds: (deeds, PendingAuditEntries::new(done)),
            token: "simulated".to_owned(),
            platforms: Arc::new(NoIssuerKeySource),
            unseal: Arc::new(NoUnsealKeys),
            restored_ms: 0,
            address: String::new(),
            observe: Box::new(move |machine| Box::new(Watched::new(machine, node, watched))),
            malice,
        });
        let member = member.await?;
        let boot = signer.boot_counter;
        site.recorder.note(EventKind::Started { node, boot });
        let door = Door::new(Arc::clone(&member), Arc::clone(site));
        site.net
            .join(node, &member.boot.statement, Arc::new(door), member.tasks.clone());
        member
            .tasks
            .spawn(observe::standing(Arc::clone(&member), Arc::clone(site)));
        let taking_part = Arc::clone(&member);
        member.tasks.spawn(async move {
            if let Err(why) = taking_part.take_part(replaced_by).await {
                ended(&why);
            }
        });
        Ok(member)
    }
}

impl Hardware {
    /// Counts a boot and makes its keys.
    async fn new_boot(&self, store: &Store, roster: &Roster) -> Result<Boot, BootError> {
        let signer = Signer {
            cluster: roster.cluster,
            node: self.node,
            boot_counter: count_boot(store, self.node).await?,
        };
        let keys = self.keys(roster, &signer);
        let earlier = |boot_counter| {
            let signer = Signer { boot_counter, ..signer };
            Ok::<_, StartError>(self.keys(roster, &signer).statement)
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
pub(crate) fn note_audit(node: u16, log: &AuditLog, site: &Site) -> Result<(), BootError> {
    let page = usize::try_from(AUDIT_PAGE_MAX).unwrap_or(usize::MAX);
    let mut leaves = Vec::new();
    loop {
        let from = u64::try_from(leaves.len()).unwrap_or(u64::MAX);
        let found = log.leaves(from, page)?;
        if found.is_empty() {
            break;
        }
        for bytes in found {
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
    site.recorder.note(EventKind::Kept { node, leaves });
    Ok(())
}
