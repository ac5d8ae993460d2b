//! Determines who must sign a command, and verifies the signatures.

use crate::access::Subject;
use crate::commands::{ApplyError, Refusal, ValidationContext};
use crate::view::View;
use crate::{identity, levels, restores};
use symbolon_wire::Code;
use symbolon_wire::command::{ParsedCommand, signing_bytes};
use symbolon_wire::limits::{EXPIRY_AHEAD_MS_MAX, EXPIRY_AHEAD_SEVERAL_MS_MAX};
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::command_body::Payload;

impl ValidationContext<'_> {
    /// Verifies that the command has enough signatures and that all are valid, and returns its author.
    pub(crate) fn verify_signatures(
        self,
        view: &(impl View + ?Sized),
        now_ms: u64,
        command: &ParsedCommand,
    ) -> Result<Subject, ApplyError> {
        if command.cluster != self.roster.cluster {
            return Err(Refusal::new(
                Code::WrongCluster,
                format!(
                    "the command is for cluster {}, this is {}",
                    command.cluster, self.roster.cluster
                ),
            )
            .into());
        }
        let needed = signatures_needed(&command.payload, self.operators);
        let ahead_ms_max = if needed > 1 {
            EXPIRY_AHEAD_SEVERAL_MS_MAX
        } else {
            EXPIRY_AHEAD_MS_MAX
        };
        if command.expires_ms <= now_ms || command.expires_ms > now_ms.saturating_add(ahead_ms_max) {
            let refusal = Refusal::new(
                Code::Expired,
                format!(
                    "the command expires at {} ms; log time is {} ms, and at most {ahead_ms_max} ms ahead are allowed",
                    command.expires_ms, now_ms
                ),
            );
            return Err(refusal
                .next("check this machine's clock, then send the command anew")
                .into());
        }
        if needed > 0 {
            if self.level >= levels::DATED_COMMANDS {
                restores::check_saved_command(view, command)?;
            }
            self.verify_operator_signatures(view, now_ms, command, needed)
        } else {
            self.verify_author_signature(view, now_ms, command)
        }
    }

    /// Verifies the command's only signature, which must be by a key of the principal that the body names.
    fn verify_author_signature(
        self,
        view: &(impl View + ?Sized),
        now_ms: u64,
        command: &ParsedCommand,
    ) -> Result<Subject, ApplyError> {
        let reject = |message: &str| Err(Refusal::new(Code::BadSignature, message).into());
        let [signature] = command.signatures.as_slice() else {
            return reject("this kind of command carries one signature");
        };
        let is_join = matches!(command.payload, Payload::Join(_));
        let signer = match is_join {
            true => identity::find_invited(view, &signature.key, now_ms)?,
            false => identity::find_signer(view, &signature.key, now_ms)?,
        };
        let Some((subject, key)) = signer else {
            let refusal = match is_join {
                true => Refusal::new(
                    Code::UnknownKey,
                    "the invitation was used, has expired, or was withdrawn",
                )
                .next("ask an operator for another: symbolon agent invite"),
                false => Refusal::new(Code::UnknownKey, "the signing key belongs to no live principal"),
            };
            return Err(refusal.into());
        };
        if subject.id != command.principal {
            return reject("the signing key belongs to another principal");
        }
        let message = signing_bytes(&command.body_bytes);
        let is_invalid = self.provider.p256(&key, &message, &signature.signature).is_err();
        #[cfg(feature = "sabotage")]
        let is_invalid = is_invalid && !symbolon_sabotage::Bug::SignatureUnchecked.on();
        if is_invalid {
            return reject("the signature is wrong");
        }
        Ok(subject)
    }

    /// Checks that enough different operators signed, and that every signature is valid.
    fn verify_operator_signatures(
        self,
        view: &(impl View + ?Sized),
        now_ms: u64,
        command: &ParsedCommand,
        needed: u32,
    ) -> Result<Subject, ApplyError> {
        let reject = |message: &str| Err(Refusal::new(Code::BadSignature, message).into());
        let message = signing_bytes(&command.body_bytes);
        let mut author = None;
        let mut count = 0;
        for signature in &command.signatures {
            let operator = self
                .operators
                .list
                .iter()
                .find(|op| op.key.fingerprint() == signature.key);
            let Some(operator) = operator else {
                return reject("a signature is by a key that is no operator's");
            };
            if self
                .provider
                .p256(&operator.key, &message, &signature.signature)
                .is_err()
            {
                return reject(&format!("the signature of {} is wrong", operator.name));
            }
            if operator.id == command.principal {
                author = crate::query::principal(view, operator.id, now_ms)?;
            }
            count += 1;
        }
        #[cfg(feature = "sabotage")]
        let count = if symbolon_sabotage::Bug::OperatorCountsTwice.on() {
            2 * count
        } else {
            count
        };
        if count < needed {
            return Err(Refusal::new(
                Code::TooFewSignatures,
                format!("{count} of {needed} operators have signed"),
            )
            .next("collect the missing operators' signatures over the same bytes")
            .into());
        }
        match author {
            Some(author) => Ok(author),
            None => reject("the operator that the command names has not signed it"),
        }
    }
}

/// Returns how many operators must sign a command with this payload. Zero means that only the command's author signs,
/// and the policies decide.
fn signatures_needed(payload: &Payload, operators: &Operators) -> u32 {
    match payload {
        Payload::SetOperators(_) | Payload::GoOn(_) | Payload::LoseNode(_) => operators.needed,
        Payload::Policies(_) | Payload::RecordGaps(_) => operators.policy_signatures,
        // This grants nothing.
        Payload::ConfirmRestore(_) => 1,
        Payload::Register(_)
        | Payload::Remove(_)
        | Payload::BlockIds(_)
        | Payload::Rekey(_)
        | Payload::Change(_)
        | Payload::Invite(_)
        | Payload::SetIssuer(_)
        | Payload::RemoveIssuer(_)
        | Payload::SetSigningKeys(_)
        | Payload::SetCaKeys(_)
        | Payload::SetAudience(_) => operators.identity_signatures,
        // A new key signs nothing until operators publish it.
        Payload::DealSigningKey(_) | Payload::DealCaKey(_) => 1,
        // Suspending is urgent and can be undone, so one operator is enough.
        Payload::Suspend(_) | Payload::Limit(_) => 1,
        Payload::Put(_)
        | Payload::Delete(_)
        | Payload::Undelete(_)
        | Payload::Destroy(_)
        | Payload::Metadata(_)
        | Payload::Join(_)
        | Payload::Approve(_)
        | Payload::Certify(_)
        | Payload::RevokeCertificate(_)
        | Payload::SuspendByPolicy(_)
        | Payload::Session(_) => 0,
    }
}
