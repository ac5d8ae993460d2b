//! Changes of operators. The genesis roster names the first operators, and the current operators sign each change.

use crate::commands::{ApplyError, Refusal};
use crate::identity;
use crate::keys;
use crate::records::OperatorsRecord;
use crate::view::{Fault, Records, View, decode, store};
use bytes::Bytes;
use prost::Message;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::operators::{BadChange, Operators};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, limits::OPERATOR_CHANGES_MAX};

/// Returns all changes of operators, oldest first.
///
/// # Errors
/// [`Fault`].
pub fn changes(view: &(impl View + ?Sized)) -> Result<Vec<v1::Command>, Fault> {
    let corrupt = |_| Fault::Corrupt { kind: keys::OPERATORS };
    let records = view.scan(&[keys::OPERATORS], None, OPERATOR_CHANGES_MAX)?;
    let changes = records.into_iter().map(|(key, value)| {
        let record: OperatorsRecord = decode(&key, value)?;
        v1::Command::decode(record.command).map_err(corrupt)
    });
    changes.collect()
}

/// Returns the current operators, by replaying all changes on top of the initial ones. The signatures of each change
/// were verified when it was applied.
pub(crate) fn current(view: &(impl View + ?Sized), initial: Operators) -> Result<Operators, Fault> {
    let fault = Fault::InvariantViolated {
        rule: "changes of operators follow one another",
    };
    changes(view)?.into_iter().try_fold(initial, |operators, change| {
        let command = ParsedCommand::from_message(change).map_err(|_| fault.clone())?;
        match &command.payload {
            Payload::SetOperators(set) => operators.after(set, command.body_hash()).map_err(|_| fault.clone()),
            _ => Err(fault.clone()),
        }
    })
}

/// Replaces the operators. The caller has already verified the signatures.
pub(crate) fn set(
    records: &mut (impl Records + ?Sized),
    roster: &Roster,
    operators: &Operators,
    command: &ParsedCommand,
    set: &v1::SetOperators,
) -> Result<Operators, ApplyError> {
    let next = match operators.after(set, command.body_hash()) {
        Ok(next) => next,
        Err(error @ BadChange::Outdated) => {
            return Err(Refusal::new(Code::Conflict, error.to_string())
                .next("symbolon operator list, then make the change anew")
                .into());
        }
        Err(error) => return Err(Refusal::new(Code::Malformed, error.to_string()).into()),
    };
    let change_count = records.scan(&[keys::OPERATORS], None, OPERATOR_CHANGES_MAX)?.len();
    if change_count >= OPERATOR_CHANGES_MAX {
        return Err(Refusal::new(
            Code::TooLarge,
            format!("at most {OPERATOR_CHANGES_MAX} changes of operators"),
        )
        .into());
    }
    identity::replace_operators(records, roster, &operators.list, &next.list)?;
    let signatures = command.signatures.iter().map(|signature| v1::CommandSignature {
        key: Bytes::copy_from_slice(&signature.key),
        signature: Bytes::copy_from_slice(&signature.signature),
    });
    let signed = v1::Command {
        body: command.body_bytes.clone(),
        signatures: signatures.collect(),
    };
    let record = OperatorsRecord {
        command: signed.encode_to_vec().into(),
    };
    store(records, keys::operators(change_count as u64 + 1), &record);
    Ok(next)
}
