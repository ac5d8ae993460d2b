//! Watches: a client gets a response as soon as something has changed, or after a bounded wait (docs/specs/watch.md).
//! Its permissions are checked at the time of the response, not of the request, and the decision is recorded before the
//! response is sent.

use crate::answers::{Answer, RequestContext};
use crate::member::{Member, error};
use crate::release::unreadable_state_error;
use crate::watchers::WatchSlot;
use std::time::Duration;
use symbolon_custody::caller::Caller;
use symbolon_custody::gate::{self, DecisionContext, Recorded, Ruling};
use symbolon_custody::replies::refusal_error;
use symbolon_policy::Action;
use symbolon_state::Fault;
use symbolon_state::entry::Kind;
use symbolon_wire::Code;
use symbolon_wire::change::Target;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::limits::WATCH_WAIT_MS_MAX;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::v1::{self, response};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

/// The maximum number of log bytes that are searched for changes which are no longer buffered. It covers what a busy
/// cluster logs while a watch waits for one response.
const SEARCHED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Returns whether the replicated log shows that nothing has changed at `target` within a range of indices. A restart
/// empties the buffer of changes, and the position of an idle watch is up to one response older than that.
fn is_untouched(member: &Member, target: &Target, range: (u64, u64)) -> bool {
    let touches_target = |command: ParsedCommand| match &command.payload {
        Payload::Put(put) => target.covers(&put.path),
        Payload::Metadata(change) => target.covers(&change.path),
        Payload::Delete(versions) | Payload::Undelete(versions) | Payload::Destroy(versions) => {
            target.covers(&versions.path)
        }
        _ => false,
    };
    member
        .consensus
        .check_applied_entries(range, SEARCHED_BYTES_MAX, |kind, bytes| {
            kind != Kind::Command.number() || !ParsedCommand::parse(bytes.clone()).is_ok_and(touches_target)
        })
}

/// How long a woken watch waits for further changes. They are reported together, which avoids a permission check for
/// each change.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// The maximum number of times that access is evaluated for one response to a watch. The evaluation is repeated if
/// permissions change before the response is sent.
const DECISIONS_MAX: usize = 4;

/// The result of checking a watch once against the replicated state: the access decision, and the changes to report.
struct WatchEvaluation {
    ruling: Ruling,
    watch_result: Result<v1::WatchReply, v1::Error>,
    /// Whether the watched secrets had more changes than fit into one response.
    truncated: bool,
    /// The number of applied log entries that can affect permissions, at the time of this evaluation. If the number has
    /// risen since, the watch must be authorized again. See [`crate::machine::PublishedState::decision_revision`].
    sensitive: u64,
}

impl WatchEvaluation {
    /// Returns whether there is a reason to respond immediately: a denial, an error, a change, or a full page that the
    /// node must not skip.
    fn should_respond(&self) -> bool {
        self.ruling.is_refusal()
            || self
                .watch_result
                .as_ref()
                .map_or(true, |reply| !reply.changes.is_empty())
            || self.truncated && self.skippable_index().is_none()
    }

    /// Returns the log index up to which the changes need not be checked again. During a suspension there is none,
    /// because it may end before the client has learned of it.
    fn skippable_index(&self) -> Option<u64> {
        let reply = self.watch_result.as_ref().ok();
        reply.filter(|reply| reply.suspended.is_empty()).map(|reply| reply.upto)
    }
}

/// A watch request that is waiting for changes. It counts against the limit on waiting watches, and holds the channel
/// that wakes it.
struct WaitingWatch<'a> {
    handler: &'a RequestContext<'a>,
    target: &'a Target,
    wakeup: Option<Receiver<()>>,
    _slot: WatchSlot,
}

impl Drop for WaitingWatch<'_> {
    fn drop(&mut self) {
        if let Some(wakeup) = self.wakeup.take() {
            self.handler.member.changes.notifiers().unsubscribe(self.target, wakeup);
        }
    }
}

impl RequestContext<'_> {
    /// Returns the changes at a path or below a folder, as soon as there are any.
    pub(crate) async fn watch(&self, request: v1::WatchRequest) -> Answer {
        let target = Target::of(&request);
        let wait = Duration::from_millis(request.wait_ms.min(WATCH_WAIT_MS_MAX).into());
        let deadline = Instant::now() + wait;
        let mut after = request.after;
        self.wait_until_current(0).await?;
        let evaluation = self.evaluate(&target, after, request.now)?;
        if request.now || wait.is_zero() || evaluation.should_respond() {
            return self.record_and_respond(evaluation, &target, after, request.now).await;
        }
        let mut waiting = self.start_waiting(&target)?;
        loop {
            // Check again, because something may have changed before the watch subscribed.
            let evaluation = self.evaluate(&target, after, false)?;
            if evaluation.should_respond() || Instant::now() >= deadline {
                return self.record_and_respond(evaluation, &target, after, false).await;
            }
            // Changes that were filtered out so far need not be checked again.
            after = evaluation.skippable_index().unwrap_or(after).max(after);
            if !evaluation.truncated
                && let Some(wakeup) = waiting.wakeup.as_mut()
                && matches!(tokio::time::timeout_at(deadline, wakeup.changed()).await, Ok(Ok(())))
            {
                tokio::time::sleep(BATCH_DELAY).await;
            }
            self.wait_until_current(0).await?;
        }
    }

    fn start_waiting<'a>(&'a self, target: &'a Target) -> Result<WaitingWatch<'a>, v1::Error> {
        let slot = self.member.watchers.acquire(&self.client.key);
        let slot = slot.map_err(|limit| {
            let next = "stop other watches, or watch a folder instead of many secrets";
            error(Code::Overloaded, limit.to_string(), next)
        })?;
        Ok(WaitingWatch {
            handler: self,
            target,
            wakeup: Some(self.member.changes.notifiers().subscribe(target)),
            _slot: slot,
        })
    }

    /// Decides on the newest state whether the client may watch `target`, and which changes after log index `after` it
    /// may see. If `now` is set, the reply has only the current log index and no changes.
    fn evaluate(&self, target: &Target, after: u64, now: bool) -> Result<WatchEvaluation, v1::Error> {
        let evaluation = self.member.with_context(|context, sensitive| {
            let action = match target {
                Target::Secret(_) => Action::ReadMetadata,
                Target::Folder(_) => Action::List,
            };
            let ruling = gate::decide_answer(context, &self.asker(), action, Some(target.path()), target.is_folder())?;
            let (watch_result, truncated) = match now {
                true => (Ok(empty_reply(context.state_index)), false),
                false => self.visible_changes(context, ruling.allowed_caller(), target, after)?,
            };
            let suspensions = ruling
                .allowed_caller()
                .map_or(&[][..], |caller| &caller.subject.suspensions);
            let suspended = suspensions
                .iter()
                .filter(|suspension| suspension.lasts(context.log_time_ms) && target.covers(&suspension.path))
                .map(|suspension| suspension.path.clone())
                .collect();
            Ok(WatchEvaluation {
                ruling,
                watch_result: watch_result.map(|reply| v1::WatchReply { suspended, ..reply }),
                truncated,
                sensitive,
            })
        });
        evaluation?.map_err(unreadable_state_error)
    }

    /// Returns the changes to the watched secret or folder after log index `after`. Only secrets whose metadata the
    /// client may read are included. The `bool` says whether more changes remain.
    fn visible_changes(
        &self,
        context: &DecisionContext<'_>,
        caller: Option<&Caller>,
        target: &Target,
        after: u64,
    ) -> Result<(Result<v1::WatchReply, v1::Error>, bool), Fault> {
        let upto = context.state_index;
        if upto <= after {
            // This node lags behind what the client has seen on others.
            return Ok((Ok(empty_reply(upto)), false));
        }
        let page = self.member.changes.page(target, after, upto).or_else(|behind| {
            match behind.floor <= upto && is_untouched(self.member, target, (after, behind.floor)) {
                true => self.member.changes.page(target, behind.floor, upto),
                false => Err(behind),
            }
        });
        let page = match page {
            Ok(page) => page,
            Err(behind) => {
                let message = format!(
                    "node {} keeps only the changes after position {}, and {after} is earlier",
                    self.member.node, behind.floor
                );
                let next = format!("read everything again, then watch from position {upto}");
                let refusal = v1::Error {
                    state_index: upto,
                    ..error(Code::TooFarBehind, message, next)
                };
                return Ok((Err(refusal), false));
            }
        };
        let caller = caller.filter(|caller| caller.subject.tenant == self.member.roster.first_tenant);
        let Some(caller) = caller else {
            return Ok((Ok(empty_reply(page.upto)), page.is_truncated));
        };
        let requester = self.asker();
        let is_visible =
            |path: &str| gate::is_allowed_at(context, &requester, caller, Action::ReadMetadata, path, false);
        let changes = page.changes.iter().filter(|change| is_visible(&change.path));
        let reply = v1::WatchReply {
            changes: changes.map(|change| v1::Change::clone(change)).collect(),
            ..empty_reply(page.upto)
        };
        Ok((Ok(reply), page.is_truncated))
    }

    /// Records the access decision for a watch in the audit log, then responds to the client. Evaluates the watch again
    /// if permissions may have changed in the meantime.
    async fn record_and_respond(&self, evaluation: WatchEvaluation, target: &Target, after: u64, now: bool) -> Answer {
        let mut evaluation = evaluation;
        for _ in 0..DECISIONS_MAX {
            match self.member.releases.record_decision(evaluation.ruling).await? {
                Recorded::Answered(..) => {}
                Recorded::Refused(refusal, receipt) => {
                    crate::member::count(&self.member.counters.denials);
                    return Err(refusal_error(refusal, &receipt));
                }
                Recorded::Permitted(..) | Recorded::MaySign(..) => {
                    return Err(error(Code::Internal, "unexpected decision to use key material", ""));
                }
            }
            if self.member.published.load().decision_revision == evaluation.sensitive {
                return Ok(response::Result::Watch(v1::WatchReply {
                    restored_ms: crate::known_loss::lost_history_ms(self.member)?,
                    ..evaluation.watch_result?
                }));
            }
            self.wait_until_current(0).await?;
            evaluation = self.evaluate(target, after, now)?;
        }
        let message = format!("permissions are changing too fast on node {}", self.member.node);
        Err(error(Code::NotFresh, message, "try again"))
    }
}

/// Returns a reply to a watch that says that nothing has changed up to the log index `upto`.
fn empty_reply(upto: u64) -> v1::WatchReply {
    v1::WatchReply {
        upto,
        ..v1::WatchReply::default()
    }
}
