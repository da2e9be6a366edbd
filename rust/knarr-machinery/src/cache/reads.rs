//! A cache of parsed objects that admission reads often. For example, a thousand pods of one namespace need the same
//! Namespace and ServiceAccount, which are parsed once per revision.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::Revision;
use knarr_base::limits::PARSED_READS_BYTES_MAX;
use knarr_store::Record;
use knarr_value::Value;
use parking_lot::Mutex;

use crate::encode::object;
use crate::registry::KindEntry;
use crate::status::Status;

/// An object at one revision, decoded for one served kind. The serial number identifies that kind.
#[derive(Debug)]
struct CachedObject {
    serial: u64,
    revision: Revision,
    value: Arc<Value>,
}

#[derive(Debug, Default)]
struct Objects {
    known: HashMap<Bytes, CachedObject>,
    /// An upper bound on the stored size of the cached objects. Their parsed form is several times larger.
    bytes: usize,
}

/// Parsed objects by key. The whole cache is cleared when it is full.
#[derive(Debug, Default)]
pub(crate) struct ObjectCache(Mutex<Objects>);

impl ObjectCache {
    /// The parsed object of a record. Errors: the record is damaged.
    pub fn get(&self, entry: &KindEntry, key: &Bytes, record: &Record) -> Result<Arc<Value>, Status> {
        if let Some(known) = self.0.lock().known.get(key)
            && known.revision == record.mod_revision
            && known.serial == entry.serial
        {
            return Ok(Arc::clone(&known.value));
        }
        // Parse outside the lock, so that other requests are not blocked.
        let value = Arc::new(object::decode_record(entry, record)?);
        let known = CachedObject { serial: entry.serial, revision: record.mod_revision, value: Arc::clone(&value) };
        let mut objects = self.0.lock();
        objects.bytes += record.value.len();
        if objects.bytes > PARSED_READS_BYTES_MAX {
            objects.known.clear();
            objects.bytes = record.value.len();
        }
        objects.known.insert(key.clone(), known);
        Ok(value)
    }
}
