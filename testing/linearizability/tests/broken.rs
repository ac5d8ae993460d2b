//! Pairs of similar histories, of which one is linearizable and the other is not. The checker must tell them apart.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]

use std::collections::BTreeSet;
use symbolon_linearizability::secret::{Answer, Call, Secret, VersionChange};
use symbolon_linearizability::{Operation, check};

type Op = Operation<Call, Answer>;

fn op(call: Call, began: u64, ended: u64, answer: Answer) -> Op {
    Operation {
        call,
        began,
        ended: Some((ended, answer)),
    }
}

fn unknown(call: Call, began: u64) -> Op {
    Operation {
        call,
        began,
        ended: None,
    }
}

fn writing(previous: u64, value: u8) -> Call {
    Call::Write {
        previous,
        value: [value; 32],
    }
}

/// Writes version `previous + 1` with value `value`.
fn write(previous: u64, value: u8, began: u64, ended: u64) -> Op {
    op(writing(previous, value), began, ended, Answer::Done)
}

fn reading(version: Option<u64>) -> Call {
    Call::Read { reader: 1, version }
}

/// Returns a read of the latest version by reader 1 that yields `version` and `value`.
fn read(version: u64, value: u8, began: u64, ended: u64) -> Op {
    let value = [value; 32];
    op(reading(None), began, ended, Answer::Value { version, value })
}

fn nothing(began: u64, ended: u64) -> Op {
    op(reading(None), began, ended, Answer::NotFound)
}

fn denied(began: u64, ended: u64) -> Op {
    op(reading(None), began, ended, Answer::Denied)
}

fn changing(change: VersionChange, version: u64, latest: u64) -> Call {
    Call::Change {
        change,
        version,
        latest: Some(latest),
    }
}

fn done(call: Call, began: u64, ended: u64) -> Op {
    op(call, began, ended, Answer::Done)
}

/// Returns a call that allows or forbids reader 1 to read.
fn set_access(previous: u64, allowed: bool) -> Call {
    let readers = if allowed { BTreeSet::from([1]) } else { BTreeSet::new() };
    Call::Rights { previous, readers }
}

fn passes(history: &[Op]) -> bool {
    check(Secret::new(1, BTreeSet::from([1, 2])), history).is_ok()
}

/// Checks that the first history passes and the second does not.
fn assert_only_first_passes(sound: &[Op], broken: &[Op]) {
    assert_eq!(check(Secret::new(1, BTreeSet::from([1, 2])), sound), Ok(()));
    assert!(!passes(broken), "the broken history passes");
}

#[test]
fn a_stale_read() {
    let writes = [write(0, 1, 1, 2), write(1, 2, 3, 4)];
    let with = |last| [&writes[..], &[last]].concat();
    assert_only_first_passes(&with(read(2, 2, 5, 6)), &with(read(1, 1, 5, 6)));
}

#[test]
fn a_read_that_goes_back_behind_another() {
    let during = [write(0, 1, 1, 2), write(1, 2, 3, 20), read(2, 2, 4, 5)];
    let with = |last| [&during[..], &[last]].concat();
    assert_only_first_passes(&with(read(2, 2, 6, 7)), &with(read(1, 1, 6, 7)));
}

#[test]
fn nothing_where_something_was_written() {
    assert_only_first_passes(&[write(0, 1, 1, 4), nothing(2, 3)], &[write(0, 1, 1, 2), nothing(3, 4)]);
}

#[test]
fn a_value_that_nobody_wrote() {
    assert_only_first_passes(
        &[write(0, 1, 1, 2), read(1, 1, 3, 4)],
        &[write(0, 1, 1, 2), read(1, 9, 3, 4)],
    );
}

#[test]
fn a_value_before_its_write_began() {
    assert_only_first_passes(
        &[read(1, 1, 1, 4), write(0, 1, 2, 5)],
        &[read(1, 1, 1, 2), write(0, 1, 3, 4)],
    );
}

#[test]
fn a_value_under_the_number_of_another_version() {
    let writes = [write(0, 1, 1, 2), write(1, 2, 3, 4)];
    let with = |last| [&writes[..], &[last]].concat();
    assert_only_first_passes(&with(read(2, 2, 5, 6)), &with(read(2, 1, 5, 6)));
}

#[test]
fn two_writes_that_both_made_one_version() {
    let conflict = op(writing(0, 2), 1, 3, Answer::Conflict);
    assert_only_first_passes(&[write(0, 1, 1, 2), conflict], &[write(0, 1, 1, 2), write(0, 2, 1, 3)]);
}

#[test]
fn a_write_that_skips_a_version() {
    assert_only_first_passes(
        &[write(0, 1, 1, 2), write(1, 2, 3, 4)],
        &[write(0, 1, 1, 2), write(2, 2, 3, 4)],
    );
}

#[test]
fn a_conflict_with_nobody() {
    let conflict = op(writing(0, 2), 3, 4, Answer::Conflict);
    assert_only_first_passes(&[write(0, 1, 1, 2), conflict.clone()], &[conflict]);
}

#[test]
fn a_lost_acknowledged_write_under_a_later_one() {
    // The last write follows version 1 again, so the acknowledged version 2 is lost.
    assert_only_first_passes(
        &[
            write(0, 1, 1, 2),
            write(1, 2, 3, 4),
            write(2, 3, 5, 6),
            read(3, 3, 7, 8),
        ],
        &[
            write(0, 1, 1, 2),
            write(1, 2, 3, 4),
            write(1, 3, 5, 6),
            read(2, 3, 7, 8),
        ],
    );
}

#[test]
fn an_unknown_write_that_happened_before_it_began() {
    let history = |began| [write(0, 1, 1, 2), unknown(writing(1, 2), began), read(2, 2, 4, 5)];
    assert_only_first_passes(&history(3), &history(6));
}

#[test]
fn an_unknown_write_that_is_seen_and_gone_again() {
    let seen = [write(0, 1, 1, 2), unknown(writing(1, 2), 3), read(2, 2, 10, 11)];
    let with = |last| [&seen[..], &[last]].concat();
    assert_only_first_passes(&with(read(2, 2, 12, 13)), &with(read(1, 1, 12, 13)));
}

#[test]
fn two_unknown_writes_of_one_version_that_are_both_seen() {
    let with = |first, second| {
        [
            unknown(writing(0, 1), 1),
            unknown(writing(0, 2), 2),
            read(1, first, 3, 4),
            read(1, second, 5, 6),
        ]
    };
    assert_only_first_passes(&with(2, 2), &with(1, 2));
}

#[test]
fn a_deleted_version_that_is_still_read() {
    let gone = [write(0, 1, 1, 2), done(changing(VersionChange::Delete, 1, 1), 3, 4)];
    let with = |last| [&gone[..], &[last]].concat();
    assert_only_first_passes(&with(nothing(5, 6)), &with(read(1, 1, 5, 6)));
}

#[test]
fn a_version_shown_again_that_is_not_there() {
    let shown = [
        write(0, 1, 1, 2),
        done(changing(VersionChange::Delete, 1, 1), 3, 4),
        done(changing(VersionChange::Undelete, 1, 1), 5, 6),
    ];
    let with = |last| [&shown[..], &[last]].concat();
    assert_only_first_passes(&with(read(1, 1, 7, 8)), &with(nothing(7, 8)));
}

#[test]
fn a_destroyed_version_that_comes_back() {
    let gone = [write(0, 1, 1, 2), done(changing(VersionChange::Destroy, 1, 1), 3, 4)];
    let refused = op(changing(VersionChange::Undelete, 1, 1), 5, 6, Answer::NotFound);
    let shown = done(changing(VersionChange::Undelete, 1, 1), 5, 6);
    let with = |last| [&gone[..], &[last]].concat();
    assert_only_first_passes(&with(refused), &with(shown));
}

#[test]
fn a_deletion_by_somebody_who_had_not_seen_the_newer_version() {
    let writes = [write(0, 1, 1, 2), write(1, 2, 3, 4)];
    let delete = |latest| done(changing(VersionChange::Delete, 1, latest), 5, 6);
    let with = |last| [&writes[..], &[last]].concat();
    assert_only_first_passes(&with(delete(2)), &with(delete(1)));
}

#[test]
fn a_read_after_an_acknowledged_revocation() {
    let revoked = [write(0, 1, 1, 2), done(set_access(1, false), 3, 4)];
    let with = |last| [&revoked[..], &[last]].concat();
    assert_only_first_passes(&with(denied(5, 6)), &with(read(1, 1, 5, 6)));
}

#[test]
fn a_denial_after_an_acknowledged_grant() {
    let granted = [
        write(0, 1, 1, 2),
        done(set_access(1, false), 3, 4),
        done(set_access(2, true), 5, 6),
    ];
    let with = |last| [&granted[..], &[last]].concat();
    assert_only_first_passes(&with(read(1, 1, 7, 8)), &with(denied(7, 8)));
}

#[test]
fn two_changes_of_rights_that_follow_the_same_one() {
    let conflict = op(set_access(1, true), 3, 4, Answer::Conflict);
    assert_only_first_passes(
        &[done(set_access(1, false), 1, 2), conflict],
        &[done(set_access(1, false), 1, 2), done(set_access(1, true), 3, 4)],
    );
}

#[test]
fn a_removed_reader_who_reads_on() {
    let removed = [write(0, 1, 1, 2), done(Call::Removed { reader: 1 }, 3, 4)];
    let with = |last| [&removed[..], &[last]].concat();
    assert_only_first_passes(&with(denied(5, 6)), &with(read(1, 1, 5, 6)));
}

#[test]
fn an_unknown_revocation_that_comes_and_goes() {
    let prefix = [write(0, 1, 1, 2), unknown(set_access(1, false), 3), denied(4, 5)];
    let with = |last| [&prefix[..], &[last]].concat();
    assert_only_first_passes(&with(denied(6, 7)), &with(read(1, 1, 6, 7)));
}
