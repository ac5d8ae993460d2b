//! A position in one node's audit log, and reading onwards from it without skipping an entry unnoticed.

use serde::{Deserialize, Serialize};
use symbolon_client::{AuditPage, AuditRange, Client, Code, Error};
use symbolon_crypto::merkle::leaf_hash;
use symbolon_wire::limits::AUDIT_PAGE_MAX;
use symbolon_wire::v1::{AuditGap, AuditLeaf, StatusReply};

use crate::follow::{Entry, decode};
use crate::gap::{Gap, GapCause};
use crate::scan::{Archives, CLOCK_SKEW_MAX_MS, first_index_since};

/// The maximum number of pages of archived entries that become one gap.
const ARCHIVED_PAGES_MAX: usize = 100;

/// The number of boots whose first entries a position remembers.
const BOOT_STARTS_MAX: usize = 16;

/// Where to start in a log that has not been read before.
#[derive(Debug, Clone, Copy)]
pub enum Start {
    /// At the first entry.
    Beginning,
    /// With this many of the newest entries.
    Last(u32),
    /// Shortly before this time, in Unix milliseconds.
    Since(u64),
}

/// How far a log has been read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredPosition")]
pub struct Position {
    /// The index of the next entry to read.
    pub(crate) next: u64,
    /// The hash of the entry before it, in hexadecimal. It reveals a log that was restored and has grown again.
    last_hash: Option<String>,
    /// The boot counter in the last entry that was read. A restored node continues with a higher one.
    boot: Option<u64>,
    /// The index and the hash of the first entry of each recent boot. A later backup replaces the boots after an earlier one.
    boot_starts: Vec<(u64, String)>,
    /// The latest time in the entries that were read, by the node's clock. A rollback repeats boot counters, but not this.
    latest_ms: Option<u64>,
    /// The time of the node's last restore that has been reported, in Unix milliseconds.
    restored_ms: Option<u64>,
    /// Whether the node has left the roster, and that has been reported.
    pub(crate) is_closed: bool,
    /// Whether the node is frozen, and that has been reported.
    is_frozen: bool,
    /// The fingerprint of the node's key, in hexadecimal. A restored cluster may give its number to another node.
    node_key: Option<String>,
    /// The number and the surviving size of the last rollback that was reported. A restart only gives it a later time.
    rollback: Option<(u64, u64)>,
    /// The time of the cluster's last loss of changes that has been reported, in Unix milliseconds.
    undone_ms: Option<u64>,
}

impl Position {
    /// Returns the position from which `entry`, which is from the page before this position, is read next.
    #[must_use]
    pub fn back_to(&self, entry: &Entry) -> Self {
        Self {
            next: entry.index,
            last_hash: None,
            boot: Some(entry.leaf.boot_counter),
            boot_starts: self
                .boot_starts
                .iter()
                .filter(|(index, _)| *index <= entry.index)
                .cloned()
                .collect(),
            latest_ms: self.latest_ms,
            restored_ms: self.restored_ms,
            is_closed: false,
            is_frozen: self.is_frozen,
            node_key: self.node_key.clone(),
            rollback: self.rollback,
            undone_ms: self.undone_ms,
        }
    }
}

/// The forms in which a position is stored. Earlier builds of `notify` stored only the index.
#[derive(Deserialize)]
#[serde(untagged)]
enum StoredPosition {
    Index(u64),
    Complete {
        next: u64,
        last_hash: Option<String>,
        boot: Option<u64>,
        #[serde(default)]
        boot_starts: Vec<(u64, String)>,
        latest_ms: Option<u64>,
        restored_ms: Option<u64>,
        is_closed: bool,
        #[serde(default)]
        is_frozen: bool,
        node_key: Option<String>,
        rollback: Option<(u64, u64)>,
        undone_ms: Option<u64>,
    },
}

impl From<StoredPosition> for Position {
    fn from(stored: StoredPosition) -> Self {
        match stored {
            StoredPosition::Index(next) => Self {
                next,
                ..Self::default()
            },
            StoredPosition::Complete {
                next,
                last_hash,
                boot,
                boot_starts,
                latest_ms,
                restored_ms,
                is_closed,
                is_frozen,
                node_key,
                rollback,
                undone_ms,
            } => Self {
                next,
                last_hash,
                boot,
                boot_starts,
                latest_ms,
                restored_ms,
                is_closed,
                is_frozen,
                node_key,
                rollback,
                undone_ms,
            },
        }
    }
}

/// The result of reading onwards in one log.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) entries: Vec<Entry>,
    pub(crate) gaps: Vec<Gap>,
    /// The position after the entries and gaps.
    pub(crate) position: Position,
    pub(crate) has_more: bool,
}

/// Reads the next entries of one node's log. It reads only if the log has changed, because each read by an auditor adds
/// an entry of its own.
pub(crate) async fn read_page(
    client: &Client,
    node: u16,
    position: Option<Position>,
    start: Start,
) -> Result<Page, Error> {
    let status = match client.node_status(node).await {
        Err(error) if error.code == symbolon_client::Code::Frozen => {
            return report_frozen(node, position, start).ok_or(error);
        }
        result => result?,
    };
    let is_frozen = status.state == "frozen" || status.disputed && status.state != "removed";
    let has_just_frozen = is_frozen && position.as_ref().is_none_or(|position| !position.is_frozen);
    // A restore is dated when the node rejoins, and two dates would pass for two restores.
    if status.restore.is_some_and(|restore| !restore.rejoined) && !has_just_frozen {
        let message = format!("node {node} was restored, and does not serve yet");
        return Err(Error::new(symbolon_client::Code::Booting, message));
    }
    let mut reader = Reader {
        client,
        node,
        page: Page::default(),
    };
    let is_continued = position.is_some();
    let node_key = client
        .roster()
        .node(node)
        .map(|entry| hex::encode(entry.identity.fingerprint()));
    match position {
        Some(position)
            if position
                .node_key
                .as_ref()
                .zip(node_key.as_ref())
                .is_some_and(|(known, key)| known != key) =>
        {
            reader
                .page
                .gaps
                .extend((!position.is_closed).then(|| Gap::new(node, position.next, GapCause::Replaced)));
            reader.begin(Start::Beginning).await?;
        }
        Some(position) => reader.page.position = position,
        None => reader.begin(start).await?,
    }
    let position = &mut reader.page.position;
    (position.node_key, position.is_closed) = (node_key, false);
    if !std::mem::replace(&mut position.is_frozen, is_frozen) && is_frozen {
        reader.page.gaps.push(Gap::new(node, position.next, GapCause::Frozen));
        // The next read may fail, which must not drop this gap.
        reader.page.has_more = true;
        return Ok(reader.page);
    }
    // Earlier builds did not store which restore they knew of. Only a shorter log shows that it is a new one.
    let assumed_ms = if is_continued && status.audit_size < position.next {
        0
    } else {
        status.restored_ms
    };
    let reported_ms = *position.restored_ms.get_or_insert(assumed_ms);
    let restored_ms = Some(status.restored_ms).filter(|restored_ms| *restored_ms > reported_ms);
    // A node whose disk was rolled back knows of no restore, and operators may never record its gap.
    let rollback = (status.unrecorded_gap.as_ref()).filter(|gap| gap.until_ms > reported_ms.max(status.restored_ms));
    if restored_ms.is_some()
        || (rollback.is_some() || status.audit_size != position.next) && reader.page.entries.is_empty()
    {
        reader.advance(&status, restored_ms).await?;
    }
    if let Some(gap) = rollback.filter(|_| !reader.page.has_more) {
        reader.report(gap);
    }
    reader.report_undone_changes(&status);
    Ok(reader.page)
}

/// Reports, once, a frozen node that does not know the reader. Without its log, only the beginning is a known position.
fn report_frozen(node: u16, position: Option<Position>, start: Start) -> Option<Page> {
    let beginning = matches!(start, Start::Beginning).then(|| Position {
        restored_ms: Some(0),
        undone_ms: Some(0),
        ..Position::default()
    });
    let mut position = position.or(beginning).filter(|position| !position.is_frozen)?;
    position.is_frozen = true;
    Some(Page {
        entries: Vec::new(),
        gaps: vec![Gap::new(node, position.next, GapCause::Frozen)],
        position,
        has_more: true,
    })
}

struct Reader<'a> {
    client: &'a Client,
    node: u16,
    page: Page,
}

impl Reader<'_> {
    /// Reports a loss of changes since the last read. A reader that runs periodically may never see the frozen node.
    fn report_undone_changes(&mut self, status: &StatusReply) {
        let losses = [
            status.known_loss,
            status.restore.and_then(|restore| restore.cluster_loss()),
        ];
        let times = losses.into_iter().flatten().map(|loss| loss.time_ms);
        // A time in the future would hide each loss until then.
        let past_times = times.filter(|time_ms| *time_ms <= status.clock_ms);
        let time_ms = past_times.fold(status.restore_confirmed_ms, u64::max);
        let position = &mut self.page.position;
        if time_ms > *position.undone_ms.get_or_insert(time_ms) {
            position.undone_ms = Some(time_ms);
            self.page
                .gaps
                .push(Gap::new(self.node, position.next, GapCause::Undone { time_ms }));
        }
    }

    async fn fetch(&self, index: u64, limit: u32) -> Result<AuditPage, Error> {
        self.client
            .audit_entries(self.node, AuditRange::From { index, limit })
            .await
    }

    /// Returns the length of the log. Unlike a node's status, this fails while the node has not opened its log.
    async fn length(&self) -> Result<u64, Error> {
        Ok(end_of(
            &self
                .client
                .audit_entries(self.node, AuditRange::Tail { limit: 1 })
                .await?,
        ))
    }

    async fn recorded_gaps(&self) -> Result<Vec<AuditGap>, Error> {
        Ok(self
            .client
            .audit_entries(self.node, AuditRange::Tail { limit: 1 })
            .await?
            .gaps)
    }

    async fn begin(&mut self, start: Start) -> Result<(), Error> {
        match start {
            Start::Beginning => self.page.position.restored_ms = Some(0),
            Start::Last(limit) => {
                let newest = self.client.audit_entries(self.node, AuditRange::Tail { limit }).await?;
                self.page.position.next = newest.from;
                self.take(newest)?;
            }
            Start::Since(since_ms) => {
                let length = self.length().await?;
                let first = first_index_since(self.client, self.node, length, since_ms, &Archives::default()).await?;
                self.continue_at(first).await?;
                self.page.position.restored_ms = Some(since_ms);
            }
        }
        self.page.position.undone_ms = self.page.position.restored_ms;
        Ok(())
    }

    /// Reads onwards in the log of a node with this `status`. `restored_ms` is the time of a restore that is not yet reported.
    async fn advance(&mut self, status: &StatusReply, restored_ms: Option<u64>) -> Result<(), Error> {
        let Position {
            next,
            last_hash,
            restored_ms: reported_ms,
            ..
        } = self.page.position.clone();
        let size = status.audit_size;
        let is_shorter = size < next && self.length().await? < next;
        // Fetch the last entry again, to see that it is still the same.
        let mut fetched = match is_shorter {
            true => None,
            false => Some(
                self.fetch(next.saturating_sub(last_hash.is_some().into()), AUDIT_PAGE_MAX)
                    .await?,
            ),
        };
        fetched.take_if(|fetched| last_hash.is_some() && hashes(fetched).next() != last_hash);
        // Without that hash, a restore may have replaced entries that were already read.
        fetched.take_if(|_| last_hash.is_none() && restored_ms.is_some() && self.page.position.boot.is_some());

        if let Some(time_ms) = restored_ms {
            // The node's status names only its last restore.
            let is_earlier = |gap: &&AuditGap| reported_ms < Some(gap.until_ms) && gap.until_ms < time_ms;
            let recorded = self.recorded_gaps().await?;
            for gap in recorded.iter().filter(is_earlier) {
                let cause = GapCause::Restored { time_ms: gap.until_ms };
                self.page.gaps.push(Gap::new(self.node, gap.surviving_size, cause));
            }
            let rejoined_ms = status.restore.map_or(0, |restore| restore.rejoined_ms);
            let cause = match fetched.is_some() && rejoined_ms != 0 && Some(rejoined_ms) <= reported_ms {
                true => GapCause::Extended { time_ms },
                false => GapCause::Restored { time_ms },
            };
            let gaps = recorded.iter().chain(&status.unrecorded_gap);
            let surviving_size = gaps
                .filter(|gap| gap.until_ms == time_ms)
                .map(|gap| gap.surviving_size)
                .min()
                .unwrap_or(next);
            let first_index = match fetched {
                Some(_) => surviving_size.max(next),
                // Between two restores, unread entries may have had the indices of those that were read.
                None => surviving_size.min(next),
            };
            self.page.gaps.push(Gap::new(self.node, first_index, cause));
            self.page.position.restored_ms = restored_ms;
        }
        let Some(fetched) = fetched else {
            if restored_ms.is_none() {
                self.report_changed_log(status).await?;
            }
            self.continue_at(self.first_unknown_index(reported_ms).await?).await?;
            self.page.has_more = true;
            return Ok(());
        };
        self.take(fetched)?;
        // A page has either entries or the hashes of archived ones, so it may end before the first new entry.
        for _ in 0..ARCHIVED_PAGES_MAX {
            let next = self.page.position.next;
            if !self.page.entries.is_empty() || next >= size {
                break;
            }
            let fetched = self.fetch(next, AUDIT_PAGE_MAX).await?;
            if end_of(&fetched) == next {
                let message = format!("node {} does not return entry {next} of its audit log", self.node);
                return Err(Error::new(Code::AuditBroken, message));
            }
            self.take(fetched)?;
        }
        self.page.has_more = self.page.position.next < size;
        Ok(())
    }

    /// Reports that entries which were read are gone, as a rollback if the node knows of one.
    async fn report_changed_log(&mut self, status: &StatusReply) -> Result<(), Error> {
        let Position { next, restored_ms, .. } = self.page.position;
        let is_rollback = |gap: &&AuditGap| {
            restored_ms.is_some_and(|reported_ms| reported_ms < gap.until_ms) && gap.surviving_size < next
        };
        match self
            .recorded_gaps()
            .await?
            .iter()
            .chain(&status.unrecorded_gap)
            .find(is_rollback)
        {
            Some(gap) => {
                // This is more than a restart that extends a known gap.
                self.page.position.rollback = None;
                self.report(gap);
            }
            None => self.page.gaps.push(Gap::new(self.node, next, GapCause::Rewritten)),
        }
        Ok(())
    }

    /// Moves the position to the result of a binary search. Such a search passes over archived entries without knowing
    /// whether they are wanted, so if it has ended right after them, they become a gap.
    async fn continue_at(&mut self, index: u64) -> Result<(), Error> {
        self.page.position.next = index;
        self.page.position.last_hash = None;
        self.page.position.boot_starts.retain(|(start, _)| *start < index);
        let Some(previous_index) = index.checked_sub(1) else {
            return Ok(());
        };
        let previous = self.fetch(previous_index, 1).await?;
        self.page.position.last_hash = hashes(&previous).next();
        if !previous.archived.is_empty() {
            self.page
                .gaps
                .push(Gap::new(self.node, 0, GapCause::Archived { end: index }));
        }
        if let Some(leaf) = previous.leaves.into_iter().next() {
            self.page.position.boot = Some(decode(self.node, previous_index, leaf)?.boot_counter);
        }
        Ok(())
    }

    /// Adds what `fetched` holds from the position on, and moves the position to its end.
    fn take(&mut self, fetched: AuditPage) -> Result<(), Error> {
        let (node, next, end) = (self.node, self.page.position.next, end_of(&fetched));
        if end <= next {
            return Ok(());
        }
        self.page.position.next = end;
        self.page.position.last_hash = hashes(&fetched).next_back();
        if !fetched.archived.is_empty() {
            let continues = |gap: &mut Gap| gap.cause == GapCause::Archived { end: next };
            let first_index = self.page.gaps.pop_if(continues).map_or(next, |gap| gap.first_index);
            self.page
                .gaps
                .push(Gap::new(node, first_index, GapCause::Archived { end }));
        }
        let plausible_ms = self.client.now_ms().saturating_add(CLOCK_SKEW_MAX_MS);
        for (index, encoded) in (fetched.from..end)
            .zip(fetched.leaves)
            .filter(|(index, _)| *index >= next)
        {
            let leaf = decode(node, index, encoded.clone())?;
            let Position { boot, boot_starts, .. } = &mut self.page.position;
            if boot.replace(leaf.boot_counter) != Some(leaf.boot_counter) {
                boot_starts.push((index, hex::encode(leaf_hash(&encoded))));
                boot_starts.drain(..boot_starts.len().saturating_sub(BOOT_STARTS_MAX));
            }
            let time_ms = Some(leaf.local_time_ms).filter(|time_ms| *time_ms <= plausible_ms);
            self.page.position.latest_ms = self.page.position.latest_ms.max(time_ms);
            self.report_recorded_gaps(&leaf);
            self.page.entries.push(Entry { node, index, leaf });
        }
        Ok(())
    }

    /// Reports a gap of this log that `leaf` records, unless the node has reported that restore itself. A node whose disk
    /// was rolled back knows of no restore.
    fn report_recorded_gaps(&mut self, leaf: &AuditLeaf) {
        let node = u32::from(self.node);
        for gap in AuditGap::in_entry(leaf).filter(|gap| gap.node == node) {
            self.report(&gap);
        }
    }

    /// Reports `gap` if it is newer than the last one that was reported.
    fn report(&mut self, gap: &AuditGap) {
        let position = &mut self.page.position;
        if position
            .restored_ms
            .is_some_and(|reported_ms| reported_ms < gap.until_ms)
        {
            position.restored_ms = Some(gap.until_ms);
            let cause = match position.rollback.replace((gap.number, gap.surviving_size)) == position.rollback {
                true => GapCause::Extended { time_ms: gap.until_ms },
                false => GapCause::Restored { time_ms: gap.until_ms },
            };
            self.page.gaps.push(Gap::new(self.node, gap.surviving_size, cause));
        }
    }

    /// Finds where a restored log stops being the one that was read: at the first entry of a later or lost boot, or at a gap
    /// that is newer than `reported_ms`.
    async fn first_unknown_index(&self, reported_ms: Option<u64>) -> Result<u64, Error> {
        let length = self.length().await?;
        let mut end = length.min(self.page.position.next);
        let (mut last_unchanged, mut unchanged_boot) = (None, None);
        for (index, hash) in &self.page.position.boot_starts {
            if *index >= end {
                break;
            }
            let fetched = self.fetch(*index, 1).await?;
            if hashes(&fetched).next().as_ref() != Some(hash) {
                end = *index;
            } else if let Some(leaf) = fetched.leaves.into_iter().next() {
                unchanged_boot = Some(decode(self.node, *index, leaf)?.boot_counter);
                last_unchanged = Some(*index);
            }
        }
        let Some(known_boot) = unchanged_boot.or(self.page.position.boot) else {
            return Ok(end.saturating_sub(AUDIT_PAGE_MAX.into()));
        };
        // A restored node may use boot counters again.
        let unrecorded = self.client.node_status(self.node).await?.unrecorded_gap;
        let mut gaps = self.recorded_gaps().await?;
        gaps.extend(unrecorded);
        let new_gaps = gaps.iter().filter(|gap| Some(gap.until_ms) > reported_ms);
        // A backup with an unrecorded gap extends that one, although it has kept the entries that follow it.
        let surviving_size = new_gaps
            .map(|gap| gap.surviving_size)
            .filter(|size| Some(*size) > last_unchanged)
            .min();
        let mut new_boot = known_boot.saturating_add(1);
        // A node that was rolled back may not know it yet.
        if let Some(latest_ms) = self.page.position.latest_ms {
            let (_, newer) = self
                .first_entry_where(length, |leaf| leaf.local_time_ms > latest_ms)
                .await?;
            new_boot = newer.map_or(new_boot, |leaf| leaf.boot_counter.min(new_boot));
        }
        let end = surviving_size.map_or(end, |size| size.min(end));
        Ok(self
            .first_entry_where(end, |leaf| leaf.boot_counter >= new_boot)
            .await?
            .0)
    }

    /// Finds by binary search the first entry before `end` for which `is_late` holds. Without one, the index is `end`.
    async fn first_entry_where(
        &self,
        end: u64,
        is_late: impl Fn(&AuditLeaf) -> bool,
    ) -> Result<(u64, Option<Box<AuditLeaf>>), Error> {
        let (mut low, mut high, mut first) = (0, end, None);
        while low < high {
            let middle = low.midpoint(high);
            let leaf = self.fetch(middle, 1).await?.leaves.into_iter().next();
            match leaf.map(|leaf| decode(self.node, middle, leaf)).transpose()? {
                Some(leaf) if is_late(&leaf) => (high, first) = (middle, Some(leaf)),
                _ => low = middle + 1,
            }
        }
        Ok((low, first))
    }
}

/// Returns the index after a page's last entry. The client has checked that this does not overflow.
fn end_of(page: &AuditPage) -> u64 {
    page.from
        .saturating_add((page.leaves.len() + page.archived.len()) as u64)
}

/// Returns the hashes of a page's entries, in hexadecimal.
fn hashes(page: &AuditPage) -> impl DoubleEndedIterator<Item = String> {
    let hashes = page.leaves.iter().map(|leaf| leaf_hash(leaf));
    hashes.chain(page.archived.iter().copied()).map(hex::encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::follow::Cursor;

    #[test]
    fn a_cursor_of_an_earlier_build_is_read_and_a_new_one_is_read_back() {
        let mut cursor: Cursor = serde_json::from_str(r#"{"1":48,"2":7}"#).unwrap();
        assert_eq!(
            cursor[&1],
            Position {
                next: 48,
                ..Position::default()
            }
        );
        let complete = Position {
            boot_starts: vec![(3, "cd".to_owned())],
            next: 9,
            last_hash: Some("ab".to_owned()),
            boot: Some(2),
            latest_ms: Some(7),
            restored_ms: Some(5),
            is_closed: true,
            is_frozen: true,
            node_key: Some("ab".to_owned()),
            rollback: Some((1, 5)),
            undone_ms: Some(6),
        };
        cursor.insert(3, complete);
        assert_eq!(
            serde_json::from_str::<Cursor>(&serde_json::to_string(&cursor).unwrap()).unwrap(),
            cursor
        );
    }
}
