//! Caches objects encoded as protobuf or converted to another version. Go clients list the same pods repeatedly, and an
//! unchanged object is encoded only once.
//!
//! The cache approximates LRU with two generations. An entry moves to the young generation when it is used. When the
//! young generation is full, it replaces the old generation, whose entries are dropped.

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::Revision;
use knarr_store::Record;
use parking_lot::Mutex;

use crate::registry::KindEntry;
use crate::status::Status;

/// The memory overhead per entry: the slot in the map, and the headers of the key and the object.
const ENTRY_BYTES: usize = 128;

/// A cache key: (kind serial, revision, store key). Conversions use (kind serial, 0, stored bytes).
pub(crate) type Key = (u64, Revision, Bytes);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Key, Bytes>,
    old: HashMap<Key, Bytes>,
    young_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct EncodingCache {
    generations: Mutex<Generations>,
    bytes_max: usize,
}

impl EncodingCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { generations: Mutex::default(), bytes_max }
    }

    pub fn find(&self, key: &Key) -> Option<Bytes> {
        let mut generations = self.generations.lock();
        if let Some(found) = generations.young.get(key) {
            return Some(found.clone());
        }
        let (key, found) = generations.old.remove_entry(key)?;
        self.insert(&mut generations, key, found.clone());
        Some(found)
    }

    pub fn put(&self, key: Key, object: Bytes) {
        self.insert(&mut self.generations.lock(), key, object);
    }

    fn insert(&self, generations: &mut Generations, key: Key, object: Bytes) {
        let bytes = key.2.len() + object.len() + ENTRY_BYTES;
        if generations.young_bytes + bytes > self.bytes_max / 2 {
            generations.old = std::mem::take(&mut generations.young);
            generations.young_bytes = 0;
        }
        if generations.young.insert(key, object).is_none() {
            generations.young_bytes += bytes;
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
        // Encode outside the lock, so that other requests are not blocked.
        let object = Bytes::from(encode()?);
        self.put(id, object.clone());
        Ok(object)
    }
}
