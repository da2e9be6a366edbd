//! Caches objects encoded as protobuf or converted to another version. Go clients list the same pods repeatedly, and an
//! unchanged object is encoded only once.
//!
//! The cache approximates LRU with two generations. A used entry moves to the young generation. When that is full, it
//! replaces the old generation, whose entries are dropped.

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::Revision;
use knarr_store::Record;
use parking_lot::Mutex;

use crate::registry::KindEntry;
use crate::status::Status;

/// The overhead per entry besides key and object: the map's entry, and the headers of both.
const ENTRY_BYTES: usize = 128;

/// The kind's serial number, and what the result depends on: the object's key and revision (the object at one revision
/// never changes), or its stored form.
pub(crate) type Key = (u64, Revision, Bytes);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Key, Bytes>,
    old: HashMap<Key, Bytes>,
    young_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct EncodingCache {
    halves: Mutex<Generations>,
    bytes_max: usize,
}

impl EncodingCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { halves: Mutex::default(), bytes_max }
    }

    pub fn find(&self, key: &Key) -> Option<Bytes> {
        let mut halves = self.halves.lock();
        if let Some(found) = halves.young.get(key) {
            return Some(found.clone());
        }
        let (key, found) = halves.old.remove_entry(key)?;
        self.insert(&mut halves, key, found.clone());
        Some(found)
    }

    pub fn put(&self, key: Key, object: Bytes) {
        self.insert(&mut self.halves.lock(), key, object);
    }

    fn insert(&self, halves: &mut Generations, key: Key, object: Bytes) {
        let bytes = key.2.len() + object.len() + ENTRY_BYTES;
        if halves.young_bytes + bytes > self.bytes_max / 2 {
            halves.old = std::mem::take(&mut halves.young);
            halves.young_bytes = 0;
        }
        if halves.young.insert(key, object).is_none() {
            halves.young_bytes += bytes;
        }
    }

    /// The encoded record, from the cache or from `encode`.
    pub fn get_or_encode(
        &self,
        entry: &KindEntry,
        key: &Bytes,
        record: &Record,
        encode: impl FnOnce() -> Result<Vec<u8>, Status>,
    ) -> Result<Bytes, Status> {
        let id: Key = (entry.serial, record.mod_revision, key.clone());
        if let Some(found) = self.find(&id) {
            return Ok(found);
        }
        // Encode without holding the lock, because this takes microseconds.
        let object = Bytes::from(encode()?);
        self.put(id, object.clone());
        Ok(object)
    }
}
