//! Starts a node from its configuration: opens the HSM token, keys and store, generates the boot keys, and starts
//! consensus and the endpoint.

use crate::backup::{self, times::Event};
use crate::clocks::{self, SystemHost};
use crate::config::Config;
use crate::connection_limits::InboundConnections;
use crate::http;
use crate::issuer_keys::KeyFetchProcess;
use crate::join;
use crate::key_file::KeyFile;
use crate::live_copy;
use crate::peers::Peers;
use crate::rosters;
use crate::sealed;
use crate::server::{self, Server};
use crate::stop::Stop;
use crate::token::{Identity, Token, TokenError, random_secret, rng};
use crate::token_probe;
use crate::unseal::Unsealing;
use aws_lc_rs::hmac;
use bytes::Bytes;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use symbolon_client::BadEndpoint;
use symbolon_consensus::{Durability, Settings, StoreFault};
use symbolon_crypto::own;
use symbolon_crypto::provider::{AwsLc, AwsLcSigningKey, Provider, Remembering};
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::{Ed25519SigningKey, SigningKey};
use symbolon_custody::boot::{self, PublicKeys};
use symbolon_custody::fragments::{Holder, HolderError};
use symbolon_node_core::fences::Fences;
use symbolon_node_core::succession::{Handover, known_rosters};
use symbolon_node_core::{
    Archive, ArchiveError, Boot, Member, MemberParts, ServingState, StartError, has_restore_record,
    increment_boot_counter, keep_own_boots, record_restore,
};
use symbolon_state::levels;
use symbolon_store::{AuditFault, LocalOp, Options, Store};
use symbolon_wire::epochs::Epochs;
use symbolon_wire::frame::ALPN_PEER;
use symbolon_wire::roster::{Roster, RosterError};
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::Signer;
use symbolon_wire::tls::{self, TlsError};
use symbolon_wire::v1;
use tokio::sync::mpsc;

/// The validity of a node's certificate, in seconds. A node that runs longer must be restarted.
const CERTIFICATE_VALIDITY_S: u64 = 10 * 366 * 24 * 60 * 60;
/// How long a node waits for its listen address to become free.
const BIND_TIMEOUT: Duration = Duration::from_secs(15);
const BIND_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How many further boots a restored node tries before it exits. Each other node may know of a different later boot.
const BOOTS_AFTER_RESTORE_MAX: u32 = 6;
/// The prefix of the database key under which the node stores E_e, the key that encrypts its fragments of an epoch. E_e
/// is stored wrapped by the HSM token's wrapping key W_e.
pub(crate) const EPOCH_KEY_PREFIX: u8 = 0x03;
/// The prefix of the database key under which the node stores the seed of its sealing key pair for one epoch. Writers
/// encrypt the node's fragments to that key pair. The seed is stored wrapped by the HSM token's wrapping key for the
/// epoch (W_e).
const EPOCH_SEED_PREFIX: u8 = 0x04;

/// The reason why a node does not start, or stops running.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// A restore is in progress.
    #[error(transparent)]
    Locked(#[from] crate::data_lock::Locked),
    /// The configuration names no roster.
    #[error("`genesis` is not set: create a roster with `symbolon init`, then set its path")]
    NoGenesis,
    /// The roster file cannot be read.
    #[error("{}: {reason}. This file must contain the cluster's finished roster (symbolon init)", path.display())]
    RosterFile {
        /// The roster file.
        path: PathBuf,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    /// The settings `genesis` and `cluster` name different clusters.
    #[error("`cluster` and `genesis` name different clusters: correct it in the configuration")]
    ClusterMismatch,
    /// The address of the cluster to join is invalid.
    #[error("cluster: {0}")]
    Cluster(#[from] BadEndpoint),
    /// No roster names this node yet.
    #[error("node {0} has not joined the cluster yet: symbolon node replace")]
    NotJoined(u16),
    /// A roster describes this node wrongly.
    #[error("node {node} does not sign this roster: it names a different {field} for this node")]
    EntryMismatch {
        /// This node's index.
        node: u16,
        /// The field that differs: index, identity key, sealing key, region or address.
        field: &'static str,
    },
    /// The roster is invalid.
    #[error(
        "invalid genesis roster: {0}. Every operator and node must sign it first; symbolon init check FILE shows who has not"
    )]
    Roster(#[from] RosterError),
    /// This node's HSM token does not hold the identity key that the roster lists for the node.
    #[error("the identity key in the token is not the one that the roster names for node {0}")]
    IdentityMismatch(u16),
    /// The HSM token or the key file cannot be used.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The keys that protect this node's fragments do not match its entry in the roster.
    #[error(transparent)]
    Holder(#[from] HolderError),
    /// The keys that protect this node's fragments of the given epoch are missing from the store.
    #[error("the keys of epoch {0} are missing from the store; restore this node from a backup")]
    EpochKeysMissing(u64),
    /// The HSM token, or something impersonating it, returned the wrong key when it unwrapped E_e, the key that
    /// encrypts this node's stored fragments.
    #[error("the HSM token returned the wrong key for this node's fragments of epoch {0}")]
    EpochKeyMismatch(u64),
    /// The node's core service, [`Member`], failed to start or to keep running.
    #[error(transparent)]
    Member(#[from] StartError),
    /// The node sealed itself because its HSM token failed, and the token now responds again. The node must restart to
    /// use its keys again.
    #[error("the token answers again: restarting the node")]
    TokenRecovered,
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the keys of this boot cannot be generated")]
    BootKeys,
    #[error("cannot listen on {address}: {reason}")]
    Listen {
        /// The address to listen on.
        address: std::net::SocketAddr,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    #[error("failed to start the runtime: {0}")]
    Runtime(std::io::Error),
    #[error(transparent)]
    Lockdown(#[from] crate::hardening::HardeningError),
    #[error(transparent)]
    Ownership(#[from] crate::ownership::ForeignFile),
    #[error(transparent)]
    Backup(#[from] backup::BackupCommandError),
}

impl RunError {
    /// Returns whether the node should not be restarted after this error. After a PIN error, more attempts could lock
    /// the HSM token. If two processes run as the same node, a restart could let the copy take the original's place.
    /// For a replaced node, a restart is useless.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Self::Token(error) => error.is_about_pin(),
            other => matches!(
                other,
                Self::Member(StartError::DuplicateProcess { .. } | StartError::Replaced)
            ),
        }
    }
}

impl From<StoreFault> for RunError {
    fn from(fault: StoreFault) -> Self {
        Self::Member(fault.into())
    }
}

impl From<symbolon_state::Fault> for RunError {
    fn from(fault: symbolon_state::Fault) -> Self {
        Self::Member(fault.into())
    }
}

impl From<AuditFault> for RunError {
    fn from(fault: AuditFault) -> Self {
        Self::Member(fault.into())
    }
}

impl From<ArchiveError> for RunError {
    fn from(error: ArchiveError) -> Self {
        Self::Member(error.into())
    }
}

impl From<symbolon_hsm::RootError> for RunError {
    fn from(error: symbolon_hsm::RootError) -> Self {
        Self::Token(error.into())
    }
}

/// Returns a warning if this node's address in the roster differs from the one in its configuration.
pub(crate) fn address_mismatch_warning(config: &Config, roster: &Roster) -> Option<String> {
    let roster_address = &roster.node(config.node)?.address;
    let own_address = config.advertised_address();
    (*roster_address != own_address)
        .then(|| format!("the roster lists this node at {roster_address}, but its `address` setting is {own_address}"))
}

/// Starts unsealing the node: opens its HSM token, and unwraps those of its keys that the token can unwrap without
/// operators.
pub(crate) fn start_unsealing(config: &Config, roster: &Roster) -> Result<Unsealing, RunError> {
    let token = open_own_token(config, roster)?;
    let member = roster
        .node(config.node)
        .ok_or(RunError::IdentityMismatch(config.node))?;
    Ok(Unsealing::start(
        config,
        roster.cluster,
        member.clone(),
        Arc::new(token),
    )?)
}

/// Opens the HSM token, and checks that it is the one that the roster names for this node.
pub(crate) fn open_own_token(config: &Config, roster: &Roster) -> Result<Token, RunError> {
    let token = Token::open(config)?;
    token.verify()?;
    let member = roster
        .node(config.node)
        .ok_or(RunError::IdentityMismatch(config.node))?;
    match token.root.public_key(&token.identity)? == member.identity.spki() {
        true => Ok(token),
        false => Err(RunError::IdentityMismatch(config.node)),
    }
}

/// Returns the options for opening the node's store. `state_key` is the key that encrypts the store on disk.
pub(crate) fn store_options(state_key: Secret<32>) -> Result<Options, TokenError> {
    Ok(Options::new(state_key, Arc::new(AwsLc), Box::new(rng()?)))
}

/// Loads this node's fragment keys, and returns the [`Holder`] that checks, stores and releases its fragments. The keys
/// are those of the roster that introduced the node, because no later roster changes them.
pub(crate) async fn open_holder(
    config: &Config,
    store: &Store,
    token: &Token,
    rosters: &Rosters,
    provider: Arc<dyn Provider>,
) -> Result<Holder, RunError> {
    let first_roster = rosters.all().find(|roster| roster.node(config.node).is_some());
    let first_roster = first_roster.ok_or(RunError::NotJoined(config.node))?;
    let (epoch_key, seed) = epoch_keys(config, store, token, first_roster.version).await?;
    let epochs = Arc::new(Epochs::of(rosters).map_err(StartError::from)?);
    Ok(Holder::new(epochs, config.node, epoch_key, &seed, provider)?)
}

/// Loads two secrets from the encrypted store: the key E_e that encrypts this node's stored fragments, and the seed of
/// the key pair to which writers encrypt them. At the first boot, generates E_e and moves the seed from the key file
/// into the store.
pub(crate) async fn epoch_keys(
    config: &Config,
    store: &Store,
    token: &Token,
    epoch: u64,
) -> Result<(Secret<32>, Secret<32>), RunError> {
    let local = store.local();
    let key = |kind: u8| [&[kind][..], &epoch.to_be_bytes()].concat();
    let wrapped_epoch_key = local.get(&key(EPOCH_KEY_PREFIX))?;
    let seed = local.get(&key(EPOCH_SEED_PREFIX))?;
    let mut file = KeyFile::read(&config.data)?;
    if let (Some(wrapped), Some(seed)) = (&wrapped_epoch_key, &seed) {
        let epoch_key = token.root.unwrap(&token.wrapping, wrapped)?;
        // A key has only one wrapping (RFC 3394), so this detects a wrong key, which would seal fragments that the
        // right one never opens.
        if token.root.wrap(&token.wrapping, &epoch_key)?[..] != wrapped[..] {
            return Err(RunError::EpochKeyMismatch(epoch));
        }
        // The first start was interrupted before it removed the seed from the key file.
        if file.seed.take().is_some() {
            file.write(&config.data)?;
        }
        return Ok((epoch_key, token.root.unwrap(&token.wrapping, seed)?));
    }
    let wrapped_seed = file.seed.take().ok_or(RunError::EpochKeysMissing(epoch))?;
    let epoch_key = random_secret()?;
    let wrapped = token.root.wrap(&token.wrapping, &epoch_key)?;
    let batch = vec![
        LocalOp::Put(key(EPOCH_KEY_PREFIX), Bytes::copy_from_slice(&wrapped)),
        LocalOp::Put(key(EPOCH_SEED_PREFIX), Bytes::copy_from_slice(&wrapped_seed)),
    ];
    local.write(batch, Durability::Synced).await?;
    file.write(&config.data)?;
    let seed = token.root.unwrap(&token.wrapping, &wrapped_seed)?;
    Ok((epoch_key, seed))
}

fn make_boot(roster: &Roster, token: &Token, signer: Signer) -> Result<(Boot, tls::Identity), RunError> {
    let mut rng = rng()?;
    let signing = SigningKey::generate(&mut rng);
    let tls_key = SigningKey::generate(&mut rng);
    let checkpoint = Ed25519SigningKey::generate(&mut rng);
    let own_key = signing.verifying_key().clone();
    let statement = boot::statement(
        &signer,
        roster,
        PublicKeys {
            signing: &own_key,
            tls: tls_key.verifying_key(),
            checkpoint: &checkpoint.verifying_key(),
        },
        levels::max_supported(),
        |message| token.root.sign(&token.identity, message).map_err(RunError::from),
        |message| Ok(signing.sign(message)),
    )?;
    let leaf = issue_certificate(roster, token, signer.node, &tls_key)?;
    let signing = AwsLcSigningKey::new(&signing).map_err(|_| RunError::BootKeys)?;
    Ok((
        Boot {
            signer,
            own_key,
            signing: Arc::new(signing),
            checkpoint: Arc::new(checkpoint),
            statement,
        },
        leaf,
    ))
}

/// Issues the node's TLS certificate for this boot, signed with its identity key. The validity dates prove nothing, but
/// earlier builds check them. The period therefore starts at the roster's creation, and does not depend on this
/// machine's clock.
pub(crate) fn issue_certificate(
    roster: &Roster,
    token: &Token,
    node: u16,
    tls_key: &SigningKey,
) -> Result<tls::Identity, RunError> {
    let identity = &roster.node(node).ok_or(RunError::IdentityMismatch(node))?.identity;
    issue_certificate_valid_from(roster.created_ms / 1000, identity, token, tls_key)
}

/// Issues the node's TLS certificate for `tls_key`, signed with the node's identity key in the HSM token. It is valid
/// from `from_s`, in seconds since 1970.
pub(crate) fn issue_certificate_valid_from(
    from_s: u64,
    identity: &symbolon_crypto::sign::VerifyingKey,
    token: &Token,
    tls_key: &SigningKey,
) -> Result<tls::Identity, RunError> {
    let pkcs8 = tls_key.to_pkcs8_der().map_err(|_| RunError::BootKeys)?;
    let sign = |message: &[u8]| token.root.sign(&token.identity, message).ok();
    let to_s = from_s.max(clocks::wall_ms() / 1000) + CERTIFICATE_VALIDITY_S;
    Ok(tls::node_leaf(pkcs8.expose(), identity, &sign, from_s, to_s)?)
}

/// Binds the socket that the node listens on. Retries for a while, because an earlier process may still be exiting.
async fn listen(config: &Config) -> Result<std::net::UdpSocket, RunError> {
    let (address, started) = (config.listen, Instant::now());
    let mut has_warned = false;
    loop {
        match std::net::UdpSocket::bind(address) {
            Err(reason) if reason.kind() == ErrorKind::AddrInUse && started.elapsed() < BIND_TIMEOUT => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%address, "another process is listening on this address; waiting for it to exit");
                }
                tokio::time::sleep(BIND_RETRY_DELAY).await;
            }
            bound => return bound.map_err(|reason| RunError::Listen { address, reason }),
        }
    }
}

/// Creates the QUIC endpoint. Connection ids and stateless resets depend on keys that survive a restart, so a restarted
/// node immediately notifies clients that their connections are gone (RFC 9000, 10.3), instead of leaving them to time
/// out.
pub(crate) fn endpoint(
    leaf: &tls::Identity,
    quic_secret: &Secret<32>,
    socket: std::net::UdpSocket,
) -> Result<quinn::Endpoint, RunError> {
    let server = server_config(leaf)?;
    let reset_key = own::sub_key(quic_secret, "symbolon/v1/quic-reset", &[]);
    let reset_key = hmac::Key::new(hmac::HMAC_SHA256, reset_key.expose());
    let connection_id_key = own::sub_key(quic_secret, "symbolon/v1/quic-ids", &[]);
    let connection_id_key = connection_id_key
        .expose()
        .first_chunk::<8>()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes));
    let mut endpoint = quinn::EndpointConfig::new(Arc::new(reset_key));
    endpoint.cid_generator(move || Box::new(quinn_proto::HashedConnectionIdGenerator::from_key(connection_id_key)));
    let runtime = Arc::new(quinn::TokioRuntime);
    quinn::Endpoint::new(endpoint, Some(server), socket, runtime).map_err(RunError::Runtime)
}

fn server_config(leaf: &tls::Identity) -> Result<quinn::ServerConfig, RunError> {
    let crypto = tls::server_config(tls::Identity {
        certificate: leaf.certificate.clone(),
        key: leaf.key.clone_key(),
    })?;
    let crypto = QuicServerConfig::try_from(crypto).map_err(|_| RunError::BootKeys)?;
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    server.transport_config(Arc::new(server::transport()));
    server::limit_pending_connections(&mut server);
    Ok(server)
}

fn create_peers(
    roster: &Arc<Roster>,
    fences: &Arc<Fences>,
    endpoint: &quinn::Endpoint,
    leaf: &tls::Identity,
    statement: &v1::BootKeys,
    fallback_hosts: Vec<String>,
) -> Result<(Arc<Peers>, NewerBootReceiver), RunError> {
    let mut configs = Vec::new();
    for other in roster
        .nodes
        .iter()
        .filter(|other| u32::from(other.index) != statement.node)
    {
        let own_identity = tls::Identity {
            certificate: leaf.certificate.clone(),
            key: leaf.key.clone_key(),
        };
        let crypto = tls::client_config(own_identity, ALPN_PEER, Some(other.identity.clone()), Arc::new(AwsLc))?;
        let crypto = QuicClientConfig::try_from(crypto).map_err(|_| RunError::BootKeys)?;
        let mut client = quinn::ClientConfig::new(Arc::new(crypto));
        let mut transport = server::transport();
        transport.receive_window(quinn::VarInt::from_u32(server::PEER_WINDOW));
        client.transport_config(Arc::new(transport));
        configs.push((other.index, other.address.clone(), client));
    }
    let roster_and_fences = (Arc::clone(roster), Arc::clone(fences));
    let (peers, refusals) = Peers::new(endpoint.clone(), configs, statement, roster_and_fences, fallback_hosts);
    Ok((Arc::new(peers), refusals))
}

/// The receiver of evidence of a newer boot of this same node. Another node sends that boot's signed keys when it
/// rejects the current boot as superseded.
type NewerBootReceiver = mpsc::UnboundedReceiver<v1::BootKeys>;

/// The number of valid signatures that are cached and not checked again: those of commands in progress, and of
/// statements that nodes relay.
const SIGNATURE_CACHE_SIZE: usize = 8192;

/// The resources that stay open when a roster change restarts the node's core service, [`Member`].
struct NodeResources {
    config: Config,
    stop: Stop,
    unsealing: Arc<Unsealing>,
    endpoint: quinn::Endpoint,
    leaf: tls::Identity,
    provider: Arc<Remembering<AwsLc>>,
    store: Arc<Store>,
    /// The cluster's roster history cut off at its start: it contains only the genesis roster.
    genesis_chain: Arc<Rosters>,
}

/// The inputs for starting a [`Member`], the node's core service. The service restarts whenever the cluster's nodes
/// change.
struct MemberSetup {
    rosters: Rosters,
    boot: Boot,
    handover: Option<Handover>,
    /// The nodes that the previous boot of this process ran without.
    skipped_nodes: BTreeSet<u16>,
}

/// The reason why the node's core service, [`Member`], stopped.
enum MemberExit {
    Stopped,
    /// The cluster's nodes have changed, so the node's core service restarts with this setup.
    RosterChanged(Box<MemberSetup>),
    /// The node was restored, and has learned of its later boot `counter`. It continues with a new boot in this process,
    /// so that operators need not unseal it again.
    BootOutdated {
        counter: u64,
        rosters: Box<Rosters>,
        skipped_nodes: BTreeSet<u16>,
    },
}

/// Runs the node until it is told to stop.
pub(crate) async fn run(config: Config, stop: Stop) -> Result<(), RunError> {
    tokio::spawn(stop.clone().watch());
    let _lock = crate::data_lock::DataLock::for_node(&config.data)?;
    // This comes first, so that operators do not unseal a node that cannot start.
    crate::ownership::repair(&config)?;
    if let Err(error) = crate::backup::remove_abandoned_directories(&config.data) {
        tracing::warn!(%error, "cannot look for the files of interrupted commands");
    }
    let loaded_rosters = match rosters::load(&config)? {
        Some(rosters) if rosters.newest().node(config.node).is_some() => Some(rosters),
        _ if config.cluster.is_some() => join::join(&config, &stop).await?,
        _ => return Err(RunError::IdentityMismatch(config.node)),
    };
    let Some(loaded_rosters) = loaded_rosters else {
        return Ok(());
    };
    if let Some(warning) = address_mismatch_warning(&config, loaded_rosters.newest()) {
        tracing::warn!("{warning}");
    }

    let unsealing = Arc::new(start_unsealing(&config, loaded_rosters.newest())?);
    unsealing.set_rosters(&Arc::new(loaded_rosters.clone()));
    let token = Arc::clone(unsealing.token());
    let (state_key, socket) = match unsealing.state_key() {
        Some(state_key) => (state_key, None),
        None => {
            let socket = listen(&config).await?;
            if !sealed::wait_until_unsealed(&config, &loaded_rosters, &unsealing, &socket, &stop).await? {
                return Ok(());
            }
            (unsealing.state_key().ok_or(TokenError::WrongToken)?, Some(socket))
        }
    };
    if stop.is_requested() {
        return Ok(());
    }

    let quic_secret = own::sub_key(&state_key, "symbolon/v1/quic", &[]);
    let options = Options {
        reserve_bytes: config.reserve_mib << 20,
        ..store_options(state_key)?
    };
    let is_just_restored = backup::times::claim_unopened(&config.data)?;
    let store_directory = config.data.join(backup::STORE_DIR);
    let modified = symbolon_store::backup::last_modified(&store_directory).ok();
    let store = Arc::new(Store::open(&store_directory, options)?);
    backup::marks::note_start(&config.data, modified);
    let restored_ms = Event::Restore.time_ms(&config.data);
    if is_just_restored {
        record_restore(&store, config.node, restored_ms, store.audit()?.size()).await?;
        backup::times::note_recorded_restore(&config.data)?;
    } else if backup::times::was_restore_recorded(&config.data) && !has_restore_record(&store, restored_ms)? {
        // Somebody has put earlier data back, which loses entries just like another restore.
        backup::times::record_passed_over(&config.data, std::slice::from_ref(&(restored_ms..clocks::wall_ms())))?;
        record_restore(&store, config.node, restored_ms, store.audit()?.size()).await?;
    }
    let genesis_chain = Arc::new(Rosters::since(loaded_rosters.genesis().clone()));
    let rosters = newest_rosters(&store, &genesis_chain, loaded_rosters)?;
    let roster = rosters.newest();
    if roster.node(config.node).is_none() {
        return Err(StartError::Replaced.into()).inspect_err(|error| backup::marks::note_exit(&config.data, error));
    }

    let (boot, leaf) = next_boot(&store, roster, &token, config.node).await?;

    let socket = match socket {
        Some(socket) => socket,
        None => listen(&config).await?,
    };
    let mut resources = NodeResources {
        endpoint: endpoint(&leaf, &quic_secret, socket)?,
        provider: Arc::new(Remembering::new(AwsLc, SIGNATURE_CACHE_SIZE)),
        leaf,
        config,
        stop,
        unsealing,
        store,
        genesis_chain,
    };
    let mut setup = MemberSetup {
        rosters,
        boot,
        handover: None,
        skipped_nodes: BTreeSet::new(),
    };
    let mut spare_boots = BOOTS_AFTER_RESTORE_MAX;
    loop {
        rosters::save(&resources.config.data, &setup.rosters)?;
        let exit = resources.run_member(setup).await;
        match exit.inspect_err(|error| backup::marks::note_exit(&resources.config.data, error))? {
            MemberExit::Stopped => return Ok(()),
            MemberExit::RosterChanged(next) => setup = *next,
            MemberExit::BootOutdated { counter, .. } if spare_boots == 0 => {
                return Err(StartError::Superseded { counter }.into());
            }
            MemberExit::BootOutdated {
                rosters, skipped_nodes, ..
            } => {
                spare_boots -= 1;
                let (boot, leaf) = next_boot(&resources.store, rosters.newest(), &token, resources.config.node).await?;
                resources.endpoint.set_server_config(Some(server_config(&leaf)?));
                server::refuse_pending(&resources.endpoint).await;
                resources.leaf = leaf;
                setup = MemberSetup {
                    rosters: *rosters,
                    boot,
                    handover: None,
                    skipped_nodes,
                };
            }
        }
    }
}

/// Takes the next boot counter, generates the boot's keys, and stores its statement.
async fn next_boot(
    store: &Store,
    roster: &Roster,
    token: &Token,
    node: u16,
) -> Result<(Boot, tls::Identity), RunError> {
    let signer = Signer {
        cluster: roster.cluster,
        node,
        boot_counter: increment_boot_counter(store, node).await?,
    };
    let (boot, leaf) = make_boot(roster, token, signer)?;
    let earlier_statement = |boot_counter| {
        let signer = Signer { boot_counter, ..signer };
        make_boot(roster, token, signer).map(|(boot, _)| boot.statement)
    };
    keep_own_boots(store, &boot.statement, earlier_statement).await?;
    #[cfg(feature = "sabotage")]
    if let Some(mut statement) =
        symbolon_node_core::sabotage::logged_boot(store, node).filter(|_| symbolon_sabotage::Bug::BorrowsBoot.on())
    {
        statement.tls_key = boot.statement.tls_key.clone();
        let boot_counter = statement.boot_counter;
        let (signing, checkpoint) = (&statement.signing_key, &statement.checkpoint_key);
        let message = Signer { boot_counter, ..signer }.boot(&roster.hash, signing, &statement.tls_key, checkpoint);
        statement.signature = token.root.sign(&token.identity, &message)?.to_vec().into();
        return Ok((Boot { statement, ..boot }, leaf));
    }
    Ok((boot, leaf))
}

/// Returns the newer of two roster histories: the one in the node's store, and `from_file`, which comes from the roster
/// file.
pub(crate) fn newest_rosters(store: &Store, genesis_chain: &Rosters, from_file: Rosters) -> Result<Rosters, RunError> {
    let stored = known_rosters(store, genesis_chain)?;
    let is_newer = stored.newest().version > from_file.newest().version;
    Ok(if is_newer { stored } else { from_file })
}

impl NodeResources {
    /// Runs the node's core service, [`Member`], for one roster, and returns when it has stopped.
    async fn run_member(&self, setup: MemberSetup) -> Result<MemberExit, RunError> {
        let config = &self.config;
        let token = self.unsealing.token();
        let MemberSetup {
            rosters,
            boot,
            handover,
            skipped_nodes,
        } = setup;
        let rosters = Arc::new(rosters);
        self.unsealing.set_rosters(&rosters);
        let roster = Arc::new(rosters.newest().clone());
        let provider = Arc::clone(&self.provider) as _;
        let holder = open_holder(config, &self.store, token, &rosters, provider).await?;
        let fences = Arc::new(Fences::open(self.store.local(), &roster)?);
        let fallback_hosts = rosters::fallback_hosts(config, &roster)?;
        let (peers, refusals) = create_peers(
            &roster,
            &fences,
            &self.endpoint,
            &self.leaf,
            &boot.statement,
            fallback_hosts,
        )?;
        let own_entry = roster
            .node(config.node)
            .ok_or(RunError::IdentityMismatch(config.node))?;
        let info = token.root.info()?;
        let archive = config.archive.as_ref();
        let archive = archive
            .map(|archive| Archive::open(&archive.folder, archive.keep.duration()))
            .transpose()?;
        // Chain values begin with the genesis roster, whichever roster is active.
        let consensus = Settings::new(config.node.into(), roster.cluster.0, self.genesis_chain.genesis().hash);
        let member = Member::start(MemberParts {
            initial_rosters: Arc::clone(&self.genesis_chain),
            rosters,
            identity: Arc::new(Identity::new(Arc::clone(token), own_entry.identity.clone())),
            handover,
            host: Arc::new(SystemHost),
            provider: Arc::clone(&self.provider),
            store: Arc::clone(&self.store),
            holder,
            boot,
            fences,
            peers: Arc::clone(&peers) as _,
            consensus: consensus.with_round_trip(Duration::from_millis(config.round_trip_ms)),
            snapshot_entries: config.snapshot_entries,
            snapshot_bytes: config.snapshot_bytes(),
            audit: config.audit,
            archive,
            audit_channel: (self.unsealing.audit_sender(), self.unsealing.pending_audit_entries()),
            token: format!("{} {} ({})", info.kind, info.label, info.model),
            issuer_key_source: Arc::new(KeyFetchProcess {
                development: config.development,
            }),
            unseal: Arc::clone(&self.unsealing) as _,
            restored_ms: Event::Restore.time_ms(&config.data),
            address: config.advertised_address(),
            observe: Box::new(|machine| Box::new(machine)),
            #[cfg(feature = "sabotage")]
            malice: symbolon_node_core::sabotage::Misbehavior::from_env(),
        });
        let server = Server {
            member: member.await?,
            peers,
            inbound: InboundConnections::new(roster.nodes.len()),
            unsealing: Arc::clone(&self.unsealing),
        };
        server.member.keep_skipping(skipped_nodes);
        self.serve(Arc::new(server), refusals).await
    }

    async fn serve(&self, server: Arc<Server>, refusals: NewerBootReceiver) -> Result<MemberExit, RunError> {
        let member = Arc::clone(&server.member);
        let config = &self.config;
        let tasks = &member.tasks;
        tasks.spawn(server::serve(Arc::clone(&server), self.endpoint.clone()));
        if let Some(http) = &config.http {
            tasks.spawn(http::serve(http::member_routes(Arc::clone(&member)), http.listen));
        }
        tasks.spawn(live_copy::serve(Arc::clone(&member), config.clone()));
        let states = member.serving_state.subscribe();
        tasks.spawn(crate::backup::marks::maintain(states, config.data.clone()));
        tasks.spawn(crate::backup::marks::follow_progress(
            Arc::clone(&member),
            config.data.clone(),
        ));
        tasks.spawn(announce_state(Arc::clone(&member)));
        let peers = Arc::clone(&server.peers);
        let genesis = self.genesis_chain.genesis().hash;
        tasks.spawn(crate::missed_rosters::watch(Arc::clone(&member), peers, genesis));
        tracing::info!(node = member.node, boot = member.boot.signer.boot_counter, roster = member.roster.version, listen = %config.listen, token = member.token, group = tls::GROUP, "started");

        let token = Arc::clone(self.unsealing.token());
        let token_recovered = token_probe::watch(Arc::clone(&member), token, config.token.unresponsive_timeout());
        let mut outcome = Ok(MemberExit::Stopped);
        tokio::select! {
            () = self.stop.requested() => {}
            () = token_recovered => outcome = Err(RunError::TokenRecovered),
            result = member.participate(refusals) => match result {
                Err(StartError::RosterChanged) => {
                    tracing::warn!("the cluster's nodes have changed: this node continues with the new roster");
                    let (rosters, boot, handover) = member.hand_over().await?;
                    server.inbound.close_all();
                    let handover = Some(handover);
                    let setup = MemberSetup { rosters, boot, handover, skipped_nodes: BTreeSet::new() };
                    return Ok(MemberExit::RosterChanged(Box::new(setup)));
                }
                Err(StartError::Superseded { counter }) if member.may_have_forgotten_boots() => {
                    tracing::warn!(counter, "this restored node had a later boot; it continues from there");
                    let (rosters, ..) = member.hand_over().await?;
                    server.inbound.close_all();
                    let rosters = Box::new(rosters);
                    return Ok(MemberExit::BootOutdated { counter, rosters, skipped_nodes: member.skipped_nodes() });
                }
                result => result?,
            },
        }

        // A process that restarts itself keeps its id, and a service manager would kill it if it had reported that it
        // is stopping.
        if outcome.is_ok() {
            // There may be no service manager.
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
        }
        tracing::info!("stopping");
        member.stop_before_exit(&self.unsealing.pending_audit_entries()).await;
        self.endpoint.close(0_u32.into(), b"stopping");
        // This lets the others receive the close. A peer that does not answer learns of it from a reset.
        let _ = tokio::time::timeout(std::time::Duration::from_secs(1), self.endpoint.wait_idle()).await;
        outcome
    }
}

/// Reports each change of the node's state to the service manager and in the log.
async fn announce_state(member: Arc<Member>) {
    let mut state_receiver = member.serving_state.subscribe();
    while state_receiver.changed().await.is_ok() {
        let state = state_receiver.borrow_and_update().clone();
        tracing::info!(state = state.as_str(), reason = state.reason(), "standing");
        let status = format!("{} {}", state.as_str(), state.reason());
        let status = status.trim_end();
        let mut states = vec![sd_notify::NotifyState::Status(status)];
        if state == ServingState::Serving {
            states.push(sd_notify::NotifyState::Ready);
        }
        // There may be no service manager.
        let _ = sd_notify::notify(&states);
    }
}
