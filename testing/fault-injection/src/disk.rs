//! Models the contents of a disk after a crash.
//!
//! The model assumes only the minimum that POSIX guarantees. A file's bytes are durable once the file is synced, and a
//! directory's entries once the directory is synced. Syncing a new file does not make its name durable, and a rename is
//! atomic but may be lost. Any part of the unsynced changes may survive. Each sector of a file, and its size, may be as
//! it was at any moment since the sync. Of the changes to a directory's entries, any prefix may survive.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use crate::journal::Event;

/// The choice of which unsynced changes survive a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// All unsynced changes survive: the process died, but the machine did not.
    Everything,
    /// No unsynced change survives: the power failed.
    Nothing,
    /// The power failed, and a prefix of the unsynced changes survives. The seed chooses its length for each file, and
    /// the last write may be partial.
    First(u64),
    /// The power failed after the disk had reordered its writes, and an arbitrary subset of the unsynced changes
    /// survives. The seed chooses the subset.
    Some(u64),
}

type Id = usize;

#[derive(Debug, Clone)]
enum Write {
    Bytes { offset: u64, data: Vec<u8> },
    Size(u64),
}

#[derive(Debug, Clone)]
enum EntryChange {
    Put(String, Id),
    Remove(String),
    Rename(String, String, Id),
}

#[derive(Debug, Clone, Default)]
struct File {
    durable: Arc<Vec<u8>>,
    cached: Arc<Vec<u8>>,
    unsynced: Arc<Vec<Write>>,
}

#[derive(Debug, Clone, Default)]
struct Directory {
    durable: BTreeMap<String, Id>,
    cached: BTreeMap<String, Id>,
    unsynced: Vec<EntryChange>,
}

#[derive(Debug, Clone)]
enum Node {
    File(File),
    Directory(Directory),
}

/// A model of a watched directory, both as the kernel's cache shows it and as it is on disk. Clones share the file
/// contents.
#[derive(Debug, Clone)]
pub struct Disk {
    nodes: Vec<Node>,
    by_inode: BTreeMap<u64, Id>,
}

const ROOT: Id = 0;

/// The number of bytes that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

fn apply_write(bytes: &mut Vec<u8>, write: &Write) {
    match write {
        Write::Bytes { offset, data } => {
            let start = usize::try_from(*offset).unwrap_or(usize::MAX);
            let end = start.saturating_add(data.len());
            if bytes.len() < end {
                bytes.resize(end, 0);
            }
            if let Some(target) = bytes.get_mut(start..end) {
                target.copy_from_slice(data);
            }
        }
        Write::Size(size) => bytes.resize(usize::try_from(*size).unwrap_or(usize::MAX), 0),
    }
}

fn apply_entry_change(names: &mut BTreeMap<String, Id>, change: &EntryChange) {
    match change {
        EntryChange::Put(name, id) => {
            names.insert(name.clone(), *id);
        }
        EntryChange::Remove(name) => {
            names.remove(name);
        }
        EntryChange::Rename(from, to, id) => {
            names.remove(from);
            names.insert(to.clone(), *id);
        }
    }
}

/// A SplitMix64 random number generator, which is good enough to choose what survives a crash.
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let bound = u64::try_from(bound.max(1)).unwrap_or(1);
        usize::try_from((z ^ (z >> 31)) % bound).unwrap_or(0)
    }
}

impl Disk {
    /// Loads the current contents of the directory `root`, and treats all of them as durable.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn from_directory(root: &Path) -> std::io::Result<Self> {
        let mut disk = Self {
            nodes: Vec::new(),
            by_inode: BTreeMap::new(),
        };
        disk.load(root)?;
        Ok(disk)
    }

    fn load(&mut self, path: &Path) -> std::io::Result<Id> {
        let metadata = std::fs::symlink_metadata(path)?;
        if !metadata.is_dir() {
            let durable = Arc::new(std::fs::read(path)?);
            let file = File {
                cached: Arc::clone(&durable),
                durable,
                unsynced: Arc::default(),
            };
            return Ok(self.add(metadata.ino(), Node::File(file)));
        }
        let id = self.add(metadata.ino(), Node::Directory(Directory::default()));
        let mut names = BTreeMap::new();
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name != ".notes" {
                names.insert(name, self.load(&entry.path())?);
            }
        }
        if let Some(Node::Directory(directory)) = self.nodes.get_mut(id) {
            directory.durable.clone_from(&names);
            directory.cached = names;
        }
        Ok(id)
    }

    fn add(&mut self, inode: u64, node: Node) -> Id {
        let id = self.nodes.len();
        self.nodes.push(node);
        // The inode number may be that of a file removed before.
        self.by_inode.insert(inode, id);
        id
    }

    fn node_mut(&mut self, inode: u64) -> Option<&mut Node> {
        let id = *self.by_inode.get(&inode)?;
        self.nodes.get_mut(id)
    }

    /// Returns the directory that contains `path`, and the last component of `path`.
    fn parent_and_name<'a>(&self, path: &'a str) -> Option<(Id, &'a str)> {
        let mut current = ROOT;
        let mut parts = path.split('/').filter(|part| !part.is_empty()).peekable();
        while let Some(part) = parts.next() {
            if parts.peek().is_none() {
                return Some((current, part));
            }
            let Some(Node::Directory(directory)) = self.nodes.get(current) else {
                return None;
            };
            current = *directory.cached.get(part)?;
        }
        None
    }

    fn id_at(&self, path: &str) -> Option<Id> {
        let (parent, name) = self.parent_and_name(path)?;
        match self.nodes.get(parent)? {
            Node::Directory(directory) => directory.cached.get(name).copied(),
            Node::File(_) => None,
        }
    }

    fn change_entry(&mut self, parent: Id, change: EntryChange) {
        if let Some(Node::Directory(directory)) = self.nodes.get_mut(parent) {
            apply_entry_change(&mut directory.cached, &change);
            directory.unsynced.push(change);
        }
    }

    fn create(&mut self, inode: u64, path: &str, node: Node) {
        let id = self.add(inode, node);
        if let Some((parent, name)) = self.parent_and_name(path) {
            self.change_entry(parent, EntryChange::Put(name.to_owned(), id));
        }
    }

    fn write(&mut self, inode: u64, write: Write) {
        if let Some(Node::File(file)) = self.node_mut(inode) {
            apply_write(Arc::make_mut(&mut file.cached), &write);
            Arc::make_mut(&mut file.unsynced).push(write);
        }
    }

    /// Applies the next event from the process's journal to the model.
    pub fn apply(&mut self, event: &Event) {
        match event {
            Event::Created { inode, path } => self.create(*inode, path, Node::File(File::default())),
            Event::Folder { inode, path } => self.create(*inode, path, Node::Directory(Directory::default())),
            Event::Written { inode, offset, data } => self.write(
                *inode,
                Write::Bytes {
                    offset: *offset,
                    data: data.clone(),
                },
            ),
            Event::Sized { inode, size } => self.write(*inode, Write::Size(*size)),
            Event::Synced { inode } => match self.node_mut(*inode) {
                Some(Node::File(file)) => {
                    for write in std::mem::take(&mut file.unsynced).iter() {
                        apply_write(Arc::make_mut(&mut file.durable), write);
                    }
                }
                Some(Node::Directory(directory)) => {
                    for change in std::mem::take(&mut directory.unsynced) {
                        apply_entry_change(&mut directory.durable, &change);
                    }
                }
                None => {}
            },
            // As Linux does: the pages count as clean, and the next sync has nothing to write.
            Event::SyncFailed { inode } => match self.node_mut(*inode) {
                Some(Node::File(file)) => file.unsynced = Arc::default(),
                Some(Node::Directory(directory)) => directory.unsynced.clear(),
                None => {}
            },
            Event::Renamed { from, to } => self.rename(from, to),
            Event::Linked { from, to } => {
                if let (Some(id), Some((parent, name))) = (self.id_at(from), self.parent_and_name(to)) {
                    self.change_entry(parent, EntryChange::Put(name.to_owned(), id));
                }
            }
            Event::Removed { path } => {
                if let Some((parent, name)) = self.parent_and_name(path) {
                    self.change_entry(parent, EntryChange::Remove(name.to_owned()));
                }
            }
            Event::Note(_) | Event::Refused { .. } | Event::Flipped => {}
        }
    }

    fn rename(&mut self, from: &str, to: &str) {
        let (Some(id), Some((source, old)), Some((target, new))) =
            (self.id_at(from), self.parent_and_name(from), self.parent_and_name(to))
        else {
            return;
        };
        if source == target {
            self.change_entry(source, EntryChange::Rename(old.to_owned(), new.to_owned(), id));
        } else {
            self.change_entry(target, EntryChange::Put(new.to_owned(), id));
            self.change_entry(source, EntryChange::Remove(old.to_owned()));
        }
    }

    /// Writes the files that a crash at this point would leave into the new directory `to`.
    ///
    /// # Errors
    /// Fails if the files cannot be written.
    pub fn save(&self, to: &Path, keep: Keep) -> std::io::Result<()> {
        let seed = match keep {
            Keep::First(seed) | Keep::Some(seed) => seed,
            Keep::Everything | Keep::Nothing => 0,
        };
        self.save_node(ROOT, to, keep, &mut SplitMix64(seed))
    }

    fn save_node(&self, id: Id, to: &Path, keep: Keep, rng: &mut SplitMix64) -> std::io::Result<()> {
        match self.nodes.get(id) {
            Some(Node::File(file)) => std::fs::write(to, file.contents_after_crash(keep, rng)),
            Some(Node::Directory(directory)) => {
                std::fs::create_dir_all(to)?;
                for (name, id) in directory.entries_after_crash(keep, rng) {
                    self.save_node(id, &to.join(name), keep, rng)?;
                }
                Ok(())
            }
            None => Ok(()),
        }
    }
}

impl File {
    fn contents_after_crash(&self, keep: Keep, rng: &mut SplitMix64) -> Vec<u8> {
        match keep {
            Keep::Everything => self.cached.to_vec(),
            Keep::Nothing => self.durable.to_vec(),
            Keep::First(_) => self.contents_after_write_prefix(rng),
            Keep::Some(_) => self.torn_contents(rng),
        }
    }

    /// Returns the contents after a random prefix of the unsynced writes, and the beginning of the next write.
    fn contents_after_write_prefix(&self, rng: &mut SplitMix64) -> Vec<u8> {
        let mut bytes = self.durable.to_vec();
        let complete_writes = rng.below(self.unsynced.len().saturating_add(1));
        for write in self.unsynced.iter().take(complete_writes) {
            apply_write(&mut bytes, write);
        }
        if let Some(Write::Bytes { offset, data }) = self.unsynced.get(complete_writes) {
            let data = data.get(..rng.below(data.len())).unwrap_or_default().to_vec();
            let offset = *offset;
            apply_write(&mut bytes, &Write::Bytes { offset, data });
        }
        bytes
    }

    /// Returns contents in which each sector, and the size, is as it was at a random moment since the last sync.
    fn torn_contents(&self, rng: &mut SplitMix64) -> Vec<u8> {
        let mut versions = vec![self.durable.to_vec()];
        for write in self.unsynced.iter() {
            let mut next = versions.last().cloned().unwrap_or_default();
            apply_write(&mut next, write);
            versions.push(next);
        }
        let size = versions.get(rng.below(versions.len())).map_or(0, Vec::len);
        let mut bytes = vec![0; size];
        for (sector, target) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
            let start = sector.saturating_mul(SECTOR_BYTES);
            let source = versions
                .get(rng.below(versions.len()))
                .and_then(|version| version.get(start..))
                .unwrap_or_default();
            for (byte, source_byte) in target.iter_mut().zip(source) {
                *byte = *source_byte;
            }
        }
        bytes
    }
}

impl Directory {
    fn entries_after_crash(&self, keep: Keep, rng: &mut SplitMix64) -> BTreeMap<String, Id> {
        match keep {
            Keep::Everything => self.cached.clone(),
            Keep::Nothing => self.durable.clone(),
            Keep::First(_) | Keep::Some(_) => {
                let mut names = self.durable.clone();
                let surviving_changes = rng.below(self.unsynced.len().saturating_add(1));
                for change in self.unsynced.iter().take(surviving_changes) {
                    apply_entry_change(&mut names, change);
                }
                names
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply_all<const N: usize>(disk: &mut Disk, events: [Event; N]) {
        for event in &events {
            disk.apply(event);
        }
    }

    fn files_after_crash(disk: &Disk, keep: Keep) -> BTreeMap<String, Vec<u8>> {
        let to = tempfile::tempdir().unwrap();
        disk.save(to.path(), keep).unwrap();
        let files = std::fs::read_dir(to.path()).unwrap().map(|entry| {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            (name, std::fs::read(entry.path()).unwrap())
        });
        files.collect()
    }

    fn created(inode: u64, path: &str) -> Event {
        Event::Created {
            inode,
            path: path.to_owned(),
        }
    }

    fn written(inode: u64, offset: u64, data: &[u8]) -> Event {
        Event::Written {
            inode,
            offset,
            data: data.to_vec(),
        }
    }

    fn root() -> (tempfile::TempDir, u64) {
        let root = tempfile::tempdir().unwrap();
        let inode = std::fs::metadata(root.path()).unwrap().ino();
        (root, inode)
    }

    #[test]
    fn what_was_not_synced_is_there_after_a_kill_and_gone_without_power() {
        let (root, inode) = root();
        let mut disk = Disk::from_directory(root.path()).unwrap();
        apply_all(
            &mut disk,
            [
                created(1, "a"),
                written(1, 0, b"old"),
                Event::Synced { inode: 1 },
                Event::Synced { inode },
                written(1, 3, b"new"),
            ],
        );
        assert_eq!(files_after_crash(&disk, Keep::Everything)["a"], b"oldnew");
        assert_eq!(files_after_crash(&disk, Keep::Nothing)["a"], b"old");
    }

    #[test]
    fn a_synced_file_has_no_name_before_its_folder_is_synced() {
        let (root, _) = root();
        let mut disk = Disk::from_directory(root.path()).unwrap();
        apply_all(
            &mut disk,
            [created(1, "a"), written(1, 0, b"x"), Event::Synced { inode: 1 }],
        );
        assert_eq!(files_after_crash(&disk, Keep::Nothing), BTreeMap::new());
        assert_eq!(files_after_crash(&disk, Keep::Everything).len(), 1);
    }

    #[test]
    fn a_failed_sync_is_not_made_good_by_the_next() {
        let (root, inode) = root();
        let mut disk = Disk::from_directory(root.path()).unwrap();
        apply_all(
            &mut disk,
            [
                created(1, "a"),
                Event::Synced { inode },
                written(1, 0, b"x"),
                Event::SyncFailed { inode: 1 },
                Event::Synced { inode: 1 },
            ],
        );
        assert_eq!(files_after_crash(&disk, Keep::Nothing)["a"], b"");
    }

    #[test]
    fn a_rename_that_was_not_synced_leaves_the_old_file() {
        let (root, inode) = root();
        let mut disk = Disk::from_directory(root.path()).unwrap();
        apply_all(
            &mut disk,
            [
                created(1, "a"),
                written(1, 0, b"old"),
                Event::Synced { inode: 1 },
                created(2, "a.new"),
                written(2, 0, b"new"),
                Event::Synced { inode: 2 },
                Event::Synced { inode },
                Event::Renamed {
                    from: "a.new".to_owned(),
                    to: "a".to_owned(),
                },
            ],
        );
        assert_eq!(files_after_crash(&disk, Keep::Nothing)["a"], b"old");
        assert_eq!(files_after_crash(&disk, Keep::Everything)["a"], b"new");
        disk.apply(&Event::Synced { inode });
        assert_eq!(files_after_crash(&disk, Keep::Nothing)["a"], b"new");
    }

    #[test]
    fn a_reused_inode_is_another_file() {
        let (root, inode) = root();
        let mut disk = Disk::from_directory(root.path()).unwrap();
        apply_all(
            &mut disk,
            [
                created(1, "a"),
                written(1, 0, b"first"),
                Event::Synced { inode: 1 },
                Event::Synced { inode },
                Event::Removed { path: "a".to_owned() },
                created(1, "b"),
                written(1, 0, b"second"),
            ],
        );
        assert_eq!(files_after_crash(&disk, Keep::Nothing)["a"], b"first");
        assert_eq!(files_after_crash(&disk, Keep::Everything)["b"], b"second");
    }

    #[test]
    fn any_part_of_what_was_not_synced_may_be_left() {
        let (root, inode) = root();
        let mut disk = Disk::from_directory(root.path()).unwrap();
        apply_all(
            &mut disk,
            [
                created(1, "a"),
                Event::Synced { inode },
                written(1, 0, &[b'x'; 512]),
                written(1, 512, &[b'y'; 512]),
                created(2, "b"),
            ],
        );
        let reordered_outcomes: std::collections::BTreeSet<_> =
            (0..64).map(|seed| files_after_crash(&disk, Keep::Some(seed))).collect();
        let later_half_only = [vec![0; 512], vec![b'y'; 512]].concat();
        assert!(
            reordered_outcomes.iter().any(|files| files["a"] == later_half_only),
            "the later half alone"
        );
        assert!(
            reordered_outcomes.iter().any(|files| files["a"] == [b'x'; 512]),
            "the first half alone"
        );
        assert!(reordered_outcomes.iter().any(|files| files["a"].is_empty()), "nothing");
        let prefix_outcomes: Vec<_> = (0..64)
            .map(|seed| files_after_crash(&disk, Keep::First(seed)))
            .collect();
        assert!(
            !prefix_outcomes.iter().any(|files| files["a"] == later_half_only),
            "in order, never the later half alone"
        );
        assert!(
            prefix_outcomes.iter().any(|files| (1..512).contains(&files["a"].len())),
            "a write in part"
        );
        assert!(
            reordered_outcomes.iter().any(|files| !files.contains_key("b")),
            "a lost name"
        );
    }
}
