//! The memory limits of the state machine: a quota for live records, and early compaction of history.

use knarr_base::Revision;
use knarr_base::limits::{HISTORY_BYTES_MAX, SNAPSHOT_LOG_BYTES_MIN, SPACE_BYTES_MAX};

use crate::chain::{KEY_BYTES, RECORD_BYTES};
use crate::machine::Machine;
use crate::types::{KeySpace, Op, StoreError, Txn};

/// The lower bound of `history_bytes_max`. It leaves room for several versions of the largest value.
const HISTORY_BYTES_MIN: usize = 16 << 20;

/// The size limits of a store. They can be changed while the store runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreLimits {
    /// The quota of a key space. Once its live records take this many bytes, it rejects writes that make it larger.
    pub live_bytes_max: usize,
    /// If superseded versions take more than this many bytes, history is compacted early.
    pub history_bytes_max: usize,
    /// The log size in bytes that forces a snapshot. The log is limited because it is read into memory at startup.
    pub log_bytes_max: u64,
}

impl Default for StoreLimits {
    fn default() -> Self {
        Self { live_bytes_max: SPACE_BYTES_MAX, history_bytes_max: HISTORY_BYTES_MAX, log_bytes_max: u64::MAX }
    }
}

impl StoreLimits {
    /// The limits for a store whose caller enforces a quota of `bytes` itself.
    #[must_use]
    pub fn for_quota(bytes: usize) -> Self {
        Self {
            live_bytes_max: usize::MAX,
            history_bytes_max: (bytes / 4).clamp(HISTORY_BYTES_MIN, HISTORY_BYTES_MAX),
            log_bytes_max: (bytes as u64 / 2).max(SNAPSHOT_LOG_BYTES_MIN),
        }
    }
}

/// The bytes that a record adds to [`Usage::live_bytes`](crate::Usage::live_bytes).
#[must_use]
pub fn live_bytes(key: &[u8], value: &[u8]) -> usize {
    KEY_BYTES + key.len() + RECORD_BYTES + value.len()
}

impl Machine {
    /// Refuses a transaction that adds a key or lengthens a value, if the space's live bytes have reached `bytes_max`.
    /// The check runs before a transaction is proposed, and never while an entry is applied, because members may have
    /// different limits. The entries of the log must have the same effect on every member and at every replay.
    ///
    /// Errors: [`StoreError::QuotaExceeded`].
    pub fn check_quota(&self, txn: &Txn, bytes_max: usize) -> Result<(), StoreError> {
        let space = self.space(txn.space).read();
        let grows = |op: &Op| match op {
            Op::Put { key, value, .. } => space.head(key).is_none_or(|old| value.len() > old.value_len()),
            _ => false,
        };
        let full = space.usage.live_bytes >= bytes_max;
        if full && txn.then.iter().chain(&txn.otherwise).any(grows) { Err(StoreError::QuotaExceeded) } else { Ok(()) }
    }

    /// If history exceeds `bytes_max`, returns a revision to compact to. That compaction drops the older half of the
    /// changes.
    /// Returns None while an earlier compaction has not freed its memory yet.
    #[must_use]
    pub fn early_compaction_revision(&self, space: KeySpace, bytes_max: usize) -> Option<Revision> {
        let space = self.space(space).read();
        let (oldest, _) = space.changes.front()?;
        let (middle, _) = space.changes.get((space.changes.len() - 1) / 2)?;
        (space.usage.history_bytes > bytes_max && *oldest > space.compacted).then_some(*middle)
    }
}
