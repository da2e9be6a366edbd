//! A cache for repeated lists. It stores a resource's objects in list format, in contiguous pieces. All responses share
//! a piece until one of its objects changes.
//!
//! ```text
//!   keys      p/a/1 ... p/a/31 | p/a/32 ... p/b/17 | p/b/18 ...
//!   pieces    ,{...},...,{...} | (stale)           | ,{...},...,{...}
//! ```
//! A piece contains everything between its start and the start of the next one. A list request first asks the hub's
//! ring which keys have changed since the previous request, and marks the pieces with these keys as stale. The stale
//! pieces that the list needs are read again, all at the same revision. So a list visits each of its pieces once, and
//! encodes only what has changed. Nothing is cached for resources that are listed only once or rarely.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::Revision;
use knarr_base::limits::{LIST_PIECES_BYTES_MAX, LIST_PIECES_SECONDS};
use knarr_store::{KeySpace, Store};
use knarr_watch::Hub;
use parking_lot::Mutex;

use crate::encode::object;
use crate::registry::KindEntry;
use crate::status::Status;

/// The target size of a piece. A single larger object exceeds it.
const PIECE_BYTES: usize = 64 * 1024;

/// The objects of a range, each preceded by a comma.
#[derive(Debug)]
struct ListPiece {
    /// The encoded objects; None if the piece is stale.
    bytes: Option<Bytes>,
    /// The key of the last object, or the start key if the piece is empty.
    last: Bytes,
}

/// The pieces of one kind. Together they cover all of its keys.
#[derive(Debug, Default)]
struct CachedList {
    by_start: BTreeMap<Bytes, ListPiece>,
    /// The revision up to which changes have been applied to the pieces.
    at: Revision,
    bytes: usize,
    /// The time of the last list request.
    second: Option<u64>,
    /// If this kind has overflowed the cache, the earliest second at which it may be cached again.
    not_before: u64,
}

/// The pieces of all kinds.
#[derive(Debug, Default)]
pub(crate) struct ListCache {
    /// Keyed by the kind's serial number, because each version of a kind is encoded differently.
    kinds: Mutex<HashMap<u64, Arc<Mutex<CachedList>>>>,
    bytes: AtomicUsize,
}

impl ListCache {
    /// Returns the objects between `from` and `to` as encoded list items, with their revision. Returns None if nothing
    /// is cached. The caller must then read the list from the store.
    pub fn items(
        &self,
        (store, hub): (&dyn Store, &Hub),
        entry: &KindEntry,
        (from, to): (&Bytes, &Bytes),
        second: u64,
    ) -> Result<Option<(Vec<Bytes>, Revision)>, Status> {
        let pieces = Arc::clone(self.kinds.lock().entry(entry.serial).or_default());
        // A request that arrives while another one updates the cache does not wait; it reads from the store.
        let Some(mut pieces) = pieces.try_lock() else { return Ok(None) };
        if pieces.second.replace(second).is_none() || second < pieces.not_before {
            return Ok(None);
        }
        let before = pieces.bytes;
        let items = pieces.items(store, hub, entry, from, to);
        self.adjust_total_bytes(before, pieces.bytes);
        if self.bytes.load(Ordering::Relaxed) > LIST_PIECES_BYTES_MAX {
            self.adjust_total_bytes(pieces.bytes, 0);
            *pieces =
                CachedList { second: Some(second), not_before: second + LIST_PIECES_SECONDS, ..CachedList::default() };
        }
        items
    }

    fn adjust_total_bytes(&self, before: usize, after: usize) {
        self.bytes.fetch_add(after, Ordering::Relaxed);
        self.bytes.fetch_sub(before, Ordering::Relaxed);
    }

    /// Drops lists that were not requested for a while. Call it once a second.
    pub fn tick(&self, second: u64) {
        self.kinds.lock().retain(|_, pieces| {
            // Keep a list that a request has locked.
            let Some(mut pieces) = pieces.try_lock() else { return true };
            let idle = pieces.second.is_none_or(|last| second >= last + LIST_PIECES_SECONDS);
            if idle {
                self.adjust_total_bytes(pieces.bytes, 0);
                // Clear the pieces too, because a request may still hold a reference to them.
                *pieces = CachedList::default();
            }
            !idle
        });
    }
}

impl CachedList {
    fn items(
        &mut self,
        store: &dyn Store,
        hub: &Hub,
        entry: &KindEntry,
        from: &Bytes,
        to: &Bytes,
    ) -> Result<Option<(Vec<Bytes>, Revision)>, Status> {
        let (seen, changed) = hub.changed_keys(entry.resource, self.at);
        match changed {
            Some(keys) if !self.by_start.is_empty() => keys.iter().for_each(|key| self.make_stale(key)),
            _ => self.reset(entry),
        }
        self.at = seen;
        let end = entry.range("").1;
        let result =
            self.refresh(store, entry, (from, to), &end).and_then(|()| self.collect_items(store, entry, from, to));
        match result {
            Ok(items) => Ok(Some((items, seen))),
            // The revision was compacted meanwhile; reading from the store uses a newer one.
            Err(ReadError::Store) => {
                self.reset(entry);
                Ok(None)
            }
            Err(ReadError::Object(status)) => {
                self.reset(entry);
                Err(*status)
            }
        }
    }

    /// Replaces all pieces by a single stale one.
    fn reset(&mut self, entry: &KindEntry) {
        self.by_start.clear();
        self.bytes = 0;
        self.by_start.insert(entry.prefix.clone(), ListPiece { bytes: None, last: entry.prefix.clone() });
    }

    fn make_stale(&mut self, key: &[u8]) {
        let found = self.by_start.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        if let Some((_, piece)) = found
            && let Some(bytes) = piece.bytes.take()
        {
            self.bytes -= bytes.len();
        }
    }

    /// The start of the piece that contains a key.
    fn start_of(&self, key: &[u8]) -> Option<Bytes> {
        self.by_start
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)))
            .next_back()
            .map(|(start, _)| start.clone())
    }

    /// Reads the stale pieces of a range again. Adjacent ones are read together, so that small pieces are merged.
    fn refresh(
        &mut self,
        store: &dyn Store,
        entry: &KindEntry,
        (from, to): (&Bytes, &Bytes),
        end: &Bytes,
    ) -> Result<(), ReadError> {
        let first = self.start_of(from).unwrap_or_else(|| from.clone());
        let mut runs: Vec<(Bytes, Bytes)> = Vec::new();
        let mut open: Option<Bytes> = None;
        for (start, piece) in self.by_start.range(first..) {
            if !to.is_empty() && start >= to {
                runs.extend(open.take().map(|run_start| (run_start, start.clone())));
                break;
            }
            match (&piece.bytes, &open) {
                (None, None) => open = Some(start.clone()),
                (Some(_), Some(_)) => runs.extend(open.take().map(|run_start| (run_start, start.clone()))),
                _ => {}
            }
        }
        runs.extend(open.map(|run_start| (run_start, end.clone())));
        for (start, end) in runs {
            let read = read_pieces(store, entry, &start, &end, self.at)?;
            let gone: Vec<Bytes> = self.by_start.range(start.clone()..end).map(|(start, _)| start.clone()).collect();
            for start in gone {
                self.by_start.remove(&start);
            }
            // The empty range before the first object also belongs to a piece.
            if read.first().is_none_or(|(first, _)| *first != start) {
                self.by_start.insert(start.clone(), ListPiece { bytes: Some(Bytes::new()), last: start });
            }
            for (start, piece) in read {
                self.bytes += piece.bytes.as_ref().map_or(0, Bytes::len);
                self.by_start.insert(start, piece);
            }
        }
        Ok(())
    }

    /// Returns the items of a range, without the leading comma. The range's pieces must be up to date.
    fn collect_items(
        &self,
        store: &dyn Store,
        entry: &KindEntry,
        from: &Bytes,
        to: &Bytes,
    ) -> Result<Vec<Bytes>, ReadError> {
        let first = self.start_of(from).unwrap_or_else(|| from.clone());
        let mut items = Vec::new();
        for (start, piece) in self.by_start.range(first..) {
            if !to.is_empty() && start >= to {
                break;
            }
            if start >= from && (to.is_empty() || piece.last < *to) {
                items.extend(piece.bytes.clone().filter(|bytes| !bytes.is_empty()));
            } else {
                // The range covers only part of this piece, so read that part from the store.
                let start = start.max(from);
                let mut end = piece.last.to_vec();
                end.push(0);
                let end = if to.is_empty() || end[..] < to[..] { Bytes::from(end) } else { to.clone() };
                if *start < end {
                    let read = read_pieces(store, entry, start, &end, self.at)?;
                    items.extend(read.into_iter().filter_map(|(_, piece)| piece.bytes));
                }
            }
        }
        if let Some(first) = items.first_mut() {
            *first = first.slice(1..);
        }
        Ok(items)
    }
}

enum ReadError {
    /// The store can no longer read at this revision.
    Store,
    Object(Box<Status>),
}

/// Reads and encodes the objects in `start..end` at a revision. Returns each piece with its first key.
fn read_pieces(
    store: &dyn Store,
    entry: &KindEntry,
    start: &Bytes,
    end: &Bytes,
    at: Revision,
) -> Result<Vec<(Bytes, ListPiece)>, ReadError> {
    let mut pieces: Vec<(Bytes, ListPiece)> = Vec::new();
    let mut open: Option<(Bytes, Bytes, Vec<u8>)> = None;
    let mut failed = None;
    let close =
        |(first, last, bytes): (Bytes, Bytes, Vec<u8>)| (first, ListPiece { bytes: Some(Bytes::from(bytes)), last });
    let visited = store.visit(KeySpace::Cluster, start, end, Some(at), &mut |key, record| {
        if open.as_ref().is_some_and(|(_, _, bytes)| bytes.len() + record.value.len() > PIECE_BYTES) {
            pieces.extend(open.take().map(close));
        }
        let (_, last, bytes) = open.get_or_insert_with(|| (key.clone(), key.clone(), Vec::new()));
        *last = key.clone();
        bytes.push(b',');
        let with_head = entry.compiled.custom.is_some();
        failed = object::append_json(entry, with_head, &record.value, record.mod_revision, bytes).err();
        failed.is_none()
    });
    if let Some(status) = failed {
        return Err(ReadError::Object(Box::new(status)));
    }
    visited.map_err(|_| ReadError::Store)?;
    pieces.extend(open.map(close));
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A list request may still hold a `CachedList` when the cache drops it. The dropped list must be reset, or its
    /// bytes would be subtracted twice.
    #[test]
    fn what_is_forgotten_while_a_list_comes_is_counted_off_once() {
        let lists = ListCache::default();
        let found = Arc::new(Mutex::new(CachedList { bytes: 5, second: Some(0), ..CachedList::default() }));
        lists.adjust_total_bytes(0, 5);
        lists.kinds.lock().insert(1, Arc::clone(&found));
        lists.tick(LIST_PIECES_SECONDS);
        assert!(lists.kinds.lock().is_empty());
        assert_eq!(lists.bytes.load(Ordering::Relaxed), 0);
        let found = found.lock();
        assert_eq!((found.bytes, found.second), (0, None));
    }
}
