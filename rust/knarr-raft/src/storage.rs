//! The in-memory storage that the Raft library reads: the newest entries, their terms, and the metadata of the snapshot
//! that can be sent.

use std::cell::Cell;
use std::collections::VecDeque;

use knarr_base::LogIndex;
use raft::eraftpb::{ConfState, Entry as RaftEntry, EntryType, HardState, Snapshot as RaftSnapshot, SnapshotMetadata};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use crate::error::OpenError;
use crate::log::{Entry, StoredHardState};
use crate::membership::Membership;
use crate::metadata::Snapshot;

/// The newest part of the log, in memory. Applied entries are dropped once no member needs them. For Raft, the log
/// begins after the dropped entries.
pub(crate) struct LogTail {
    pub hard: HardState,
    pub conf: ConfState,
    pub entries: VecDeque<RaftEntry>,
    pub bytes: usize,
    /// Index and term of the entry before the first.
    pub before: (u64, u64),
    /// The newest snapshot on the disk.
    pub snapshot: Option<SnapshotMetadata>,
    /// Set when a lagging member needs a snapshot, and the newest snapshot ends before the entries in memory.
    pub wants_snapshot: Cell<bool>,
}

impl LogTail {
    pub fn last_index(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    /// Appends synced entries; an entry replaces those at and after its index.
    pub fn append(&mut self, entries: Vec<RaftEntry>) {
        if let Some(first) = entries.first() {
            assert!(first.index > self.before.0 && first.index <= self.last_index() + 1, "the log has no gap");
            while self.last_index() >= first.index {
                if let Some(old) = self.entries.pop_back() {
                    self.bytes -= old.data.len();
                }
            }
        }
        self.bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        self.entries.extend(entries);
    }

    /// Discards all entries, and continues the log after `snapshot`.
    pub fn reset_to_snapshot(&mut self, snapshot: SnapshotMetadata) {
        self.entries.clear();
        self.bytes = 0;
        self.before = (snapshot.index, snapshot.term);
        self.hard.commit = self.hard.commit.max(snapshot.index);
        self.conf = snapshot.get_conf_state().clone();
        self.snapshot = Some(snapshot);
    }

    /// Drops the oldest entries while the total size exceeds `bytes_max`. Keeps all entries after index `until`.
    pub fn trim(&mut self, until: u64, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(first) = self.entries.front()
            && first.index <= until
        {
            self.before = (first.index, first.term);
            self.bytes -= first.data.len();
            self.entries.pop_front();
        }
    }
}

impl Storage for LogTail {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), self.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<RaftEntry>> {
        if low <= self.before.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let start = (low - self.before.0 - 1) as usize;
        let budget = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0u64;
        let wanted = self.entries.iter().skip(start).take((high - low) as usize);
        Ok(wanted
            .enumerate()
            .take_while(|(position, entry)| {
                bytes = bytes.saturating_add(entry.data.len() as u64);
                *position == 0 || bytes <= budget
            })
            .map(|(_, entry)| entry.clone())
            .collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        if index < self.before.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let entry = self.entries.get((index - self.before.0 - 1) as usize);
        entry.map(|entry| entry.term).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(LogTail::last_index(self))
    }

    fn snapshot(&self, request: u64, to: u64) -> raft::Result<RaftSnapshot> {
        // Offer a snapshot only if there is no gap between it and the entries in memory. The snapshot must also list
        // the receiver as a member, or the receiver would reject it.
        let knows = |found: &SnapshotMetadata| {
            let conf = found.get_conf_state();
            conf.voters.iter().chain(&conf.learners).any(|id| *id == to)
        };
        match &self.snapshot {
            Some(found) if found.index >= self.before.0.max(request) && knows(found) => {
                let mut snapshot = RaftSnapshot::default();
                snapshot.set_metadata(found.clone());
                Ok(snapshot)
            }
            _ => {
                self.wants_snapshot.set(true);
                Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
            }
        }
    }
}

pub(crate) fn to_raft_metadata(snapshot: &Snapshot) -> SnapshotMetadata {
    let mut metadata = SnapshotMetadata { index: snapshot.index.0, term: snapshot.term.0, ..Default::default() };
    metadata.set_conf_state(conf_state(&snapshot.membership));
    metadata
}

pub(crate) fn conf_state(membership: &Membership) -> ConfState {
    ConfState { voters: membership.ids(true), learners: membership.ids(false), ..ConfState::default() }
}

/// Builds the in-memory log from the entries after the snapshot.
///
/// Errors: committed entries are missing.
pub(crate) fn build_tail(
    hard: StoredHardState,
    entries: Vec<Entry>,
    snapshot: &Snapshot,
) -> Result<LogTail, OpenError> {
    // A snapshot contains only committed entries, but the commit index in the stored hard state may be lower.
    let commit = hard.commit.max(snapshot.index.0);
    let hard = HardState { term: hard.term.max(snapshot.term.0), vote: hard.vote, commit, ..HardState::default() };
    let before = (snapshot.index.0, snapshot.term.0);
    let mut tail = LogTail {
        hard,
        conf: conf_state(&snapshot.membership),
        entries: Default::default(),
        bytes: 0,
        before,
        snapshot: (snapshot.index.0 > 0).then(|| to_raft_metadata(snapshot)),
        wants_snapshot: Default::default(),
    };
    tail.append(entries.into_iter().filter(|entry| entry.index > before.0).map(entry_to_raft).collect());
    if commit > tail.last_index() {
        return Err(OpenError::Truncated { last: LogIndex(tail.last_index()), committed: LogIndex(commit) });
    }
    Ok(tail)
}

pub(crate) fn entry_from_raft(entry: &RaftEntry) -> Entry {
    let kind = match entry.entry_type {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange => 1,
        EntryType::EntryConfChangeV2 => 2,
    };
    Entry { index: entry.index, term: entry.term, kind, data: entry.data.clone() }
}

pub(crate) fn entry_to_raft(entry: Entry) -> RaftEntry {
    let entry_type = match entry.kind {
        1 => EntryType::EntryConfChange,
        2 => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    };
    RaftEntry { index: entry.index, term: entry.term, entry_type, data: entry.data, ..RaftEntry::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_lacks_committed_entries_is_an_error() {
        let opened = build_tail(StoredHardState { term: 1, vote: 1, commit: 5 }, Vec::new(), &Snapshot::default());
        assert_eq!(opened.err(), Some(OpenError::Truncated { last: LogIndex(0), committed: LogIndex(5) }));
    }
}
