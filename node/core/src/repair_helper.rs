//! The helper's side of fragment repair (docs/specs/repair.md). The parts that this node sends are masked. They reveal
//! a fragment only together with the parts of all other helpers, and then only the fragment of the requesting node.

use crate::fragment_inventory::is_readable;
use crate::fragments::{CheckFault, own_fragment, unproven_fragment};
use crate::machine::ViewAdapter;
use crate::member::{Member, error};
use std::collections::BTreeMap;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{Helper, Helping, Repair, RepairPart};
use symbolon_crypto::secret::{Secret, SecretBytes};
use symbolon_custody::fragments::Holder;
use symbolon_state::query;
use symbolon_wire::ids::SecretId;
use symbolon_wire::{Code, v1, v1::peer_request};

/// The maximum number of dealings in one repair request.
pub(crate) const DEALINGS_MAX: usize = 256;
/// How long to wait for another helper node to send a mask key. Two helpers share such a key to mask their
/// contributions to a fragment repair.
const MASK_KEY_TIMEOUT: Duration = Duration::from_secs(1);

/// Parses and validates the description of a fragment repair from a message. `session` is the repair's id, `receiver`
/// is the node that needs fragments, and `helpers` are the t nodes that help it.
fn parse_repair(member: &Member, session: &[u8], receiver: u16, helpers: &[v1::Helper]) -> Result<Repair, v1::Error> {
    let malformed = |reason: String| error(Code::Malformed, reason, "");
    let needed = usize::from(member.roster.threshold);
    if helpers.len() != needed {
        return Err(malformed(format!("{} helpers, not {needed}", helpers.len())));
    }
    let session = Hash::try_from(session).map_err(|_| malformed("a session has 32 bytes".to_owned()))?;
    let helper = |helper: &v1::Helper| {
        let node = u16::try_from(helper.node).map_err(|_| malformed("no such node".to_owned()))?;
        Ok(Helper {
            node,
            boot: helper.boot_counter,
        })
    };
    let helpers = helpers.iter().map(helper).collect::<Result<_, v1::Error>>()?;
    Repair::new(session, receiver, helpers).map_err(|cause| malformed(cause.to_string()))
}

/// Returns the key that this node and the helper node `requester` share to mask their contributions to one fragment
/// repair. Only a helper with a higher node index may ask for it.
pub(crate) fn mask_key(
    member: &Member,
    requester: u16,
    question: &v1::MaskKeyQuestion,
) -> Result<SecretBytes, v1::Error> {
    let receiver = u16::try_from(question.receiver).unwrap_or_default();
    let repair = parse_repair(member, &question.session, receiver, &question.helpers)?;
    check_boot(member, &repair)?;
    let is_higher_helper = repair.boot_of(requester).is_some() && requester > member.node;
    #[cfg(feature = "sabotage")]
    let is_higher_helper = is_higher_helper || symbolon_sabotage::Bug::MaskKeyForAnybody.on();
    if !is_higher_helper {
        let message = format!("node {requester} has no mask key in common with node {}", member.node);
        return Err(error(Code::Malformed, message, ""));
    }
    Ok(SecretBytes::copy_from(member.masks.key(&repair, requester).expose()))
}

/// Checks that a fragment repair names this node's current boot. An earlier boot masked its contributions with
/// different keys.
fn check_boot(member: &Member, repair: &Repair) -> Result<(), v1::Error> {
    let is_this_boot = repair.boot_of(member.node) == Some(member.boot.signer.boot_counter);
    #[cfg(feature = "sabotage")]
    let is_this_boot = is_this_boot || symbolon_sabotage::Bug::AnyBootHelps.on();
    if is_this_boot {
        return Ok(());
    }
    let message = format!("this boot of node {} does not take part in the repair", member.node);
    Err(error(Code::Conflict, message, "begin another one"))
}

/// Answers a repair request from the node `receiver`, which has lost fragments. Returns the positions of the requested
/// dealings that this node cannot help with, and its masked contributions for the others.
pub(crate) async fn repair(
    member: &Member,
    receiver: u16,
    request: v1::Repair,
) -> Result<(v1::Repaired, SecretBytes), v1::Error> {
    if let Some(code) = member.serving_state().rejection_code() {
        let message = format!("node {} {}", member.node, member.serving_state().reason());
        return Err(error(code, message, ""));
    }
    if request.dealings.len() > DEALINGS_MAX {
        return Err(error(Code::TooLarge, format!("at most {DEALINGS_MAX} dealings"), ""));
    }
    let repair = parse_repair(member, &request.session, receiver, &request.helpers)?;
    check_boot(member, &repair)?;
    let holder = member.holder.load_full();
    let holder = holder.ok_or_else(|| error(Code::Sealed, format!("node {} is sealed", member.node), ""))?;
    let keys = mask_keys(member, &repair).await?;
    let mut epochs = BTreeMap::new();
    let (mut refused_positions, mut parts) = (Vec::new(), Vec::new());
    for (position, dealing) in (0_u32..).zip(&request.dealings) {
        match compute_part(
            member,
            &holder,
            (&repair, &keys, &mut epochs),
            dealing,
            request.unproven,
        ) {
            Ok(Some(part)) => parts.push(part),
            Ok(None) => refused_positions.push(position),
            Err(fault) => {
                tracing::error!(%fault, "failed to read a local fragment");
                refused_positions.push(position);
            }
        }
        tokio::task::yield_now().await;
    }
    let secret = SecretBytes::fill(parts.len() * 64, |bytes| {
        for (chunk, part) in bytes.as_chunks_mut::<64>().0.iter_mut().zip(&parts) {
            chunk.copy_from_slice(part.expose());
        }
    });
    #[cfg(feature = "sabotage")]
    let secret = SecretBytes::from_vec(member.malice.parts(secret.expose().to_vec()));
    Ok((
        v1::Repaired {
            refused: refused_positions,
        },
        secret,
    ))
}

/// Computes this node's contribution to the repair of another node's fragment. The contribution is masked, so that it
/// does not reveal this node's own fragment.
///
/// Returns `None` unless the secret version is readable, its digest matches the request, and this node has its own
/// fragment.
fn compute_part(
    member: &Member,
    holder: &Holder,
    (repair, keys, epochs): (&Repair, &BTreeMap<u16, Secret<32>>, &mut BTreeMap<u64, Option<Helping>>),
    dealing: &v1::Dealing,
    unproven: bool,
) -> Result<Option<RepairPart>, CheckFault> {
    let Ok(secret) = SecretId::parse(&dealing.secret) else {
        return Ok(None);
    };
    let lookup = {
        let reader = member.store.reader();
        query::version(&ViewAdapter::new(&reader), secret, dealing.version)?
    };
    let now_ms = member.published.load().log_time_ms;
    let Some((record, state)) = lookup else { return Ok(None) };
    let is_requested_dealing = is_readable(&state, now_ms) && record.dd == dealing.digest;
    #[cfg(feature = "sabotage")]
    let is_requested_dealing = is_requested_dealing || symbolon_sabotage::Bug::AnyDealingRepaired.on();
    if !is_requested_dealing {
        return Ok(None);
    }
    let epoch_entry = epochs.entry(record.epoch);
    let helper_state = epoch_entry.or_insert_with(|| holder.prepare_helper(repair, record.epoch, keys).ok());
    let Some(helper_state) = helper_state else {
        return Ok(None);
    };
    if let Some(at_rest) = own_fragment(member, holder, &record)? {
        return Ok(holder.repair_part(helper_state, &record, &at_rest).ok());
    }
    #[cfg(feature = "sabotage")]
    let unproven = unproven || symbolon_sabotage::Bug::UnprovenParts.on();
    let fragment = if unproven {
        unproven_fragment(member, &record)?
    } else {
        None
    };
    Ok(fragment.and_then(|fragment| holder.unproven_part(helper_state, &record, &fragment).ok()))
}

/// Returns the keys that mask this node's contributions to a fragment repair, one shared with each other helper node.
/// It derives the keys for helpers with a higher index, and requests those of helpers with a lower index.
async fn mask_keys(member: &Member, repair: &Repair) -> Result<BTreeMap<u16, Secret<32>>, v1::Error> {
    let mut keys = BTreeMap::new();
    for helper in repair.helpers() {
        if helper.node > member.node {
            keys.insert(helper.node, member.masks.key(repair, helper.node));
        } else if helper.node < member.node {
            keys.insert(helper.node, request_mask_key(member, repair, helper.node).await?);
        }
    }
    Ok(keys)
}

async fn request_mask_key(member: &Member, repair: &Repair, node: u16) -> Result<Secret<32>, v1::Error> {
    let question = v1::MaskKeyQuestion {
        session: repair.session().to_vec().into(),
        receiver: repair.receiver().into(),
        helpers: helper_messages(repair),
    };
    let response = member
        .peers
        .ask_for_secret(node, peer_request::Kind::MaskKey(question), MASK_KEY_TIMEOUT);
    let key = response
        .await
        .ok()
        .and_then(|(_, key)| Secret::copy_from(key.expose()).ok());
    key.ok_or_else(|| error(Code::NoQuorum, format!("node {node} gave no mask key"), ""))
}

/// Converts the list of nodes that help with a fragment repair to its wire format.
pub(crate) fn helper_messages(repair: &Repair) -> Vec<v1::Helper> {
    let to_message = |helper: &Helper| v1::Helper {
        node: helper.node.into(),
        boot_counter: helper.boot,
    };
    repair.helpers().iter().map(to_message).collect()
}
