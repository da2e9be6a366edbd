//! Saves memory on values that are nearly equal, such as the replicas of a Deployment. One value serves as the base,
//! and the others are stored as edits to that base.
//!
//! ```text
//!   base    {"name":"web-b7x2k","uid":"1f0c..","spec":{ ...3 kB... },"podIP":"10.0.3.7"}
//!   edits   (copy 13) "q9d4m" (copy 9) "e41a.." (copy 3,000) "8.21" (copy 2)
//! ```
//!
//! This form exists only in memory: the log, snapshots, the quota and all readers see whole values. Reading a shared
//! value copies a few dozen pieces. That takes about as long as fetching a whole value that is not in the CPU cache.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::rng::mix;

use crate::edits::{self, WordIndex};
use crate::types::Record;

/// The minimum size of a shared value. Sharing a smaller value would save too little.
const VALUE_BYTES_MIN: usize = 512;
/// Replaces `VALUE_BYTES_MIN` for a key that has been updated. A small value that changes is most likely a heartbeat,
/// so it is stored whole.
const CHANGED_VALUE_BYTES_MIN: usize = 2 << 10;
/// Values are grouped by length into buckets of this many bytes, and compared only within a bucket.
const LENGTH_STEP: usize = 128;
/// The maximum number of cached bases, one per family of similar values. Each base needs its value plus a 4 KiB index.
const FAMILIES_MAX: usize = 512;

/// A record in its in-memory form: either whole, or as edits to a shared base. Keeping a clone takes no extra memory,
/// unlike keeping the result of [`Self::read`].
#[derive(Clone, Debug)]
pub struct HeldRecord(Form);

/// Like [`Visit`](crate::Visit), but receives records in their stored form, without expanding shared values.
pub type VisitHeld<'a> = dyn FnMut(&Bytes, &HeldRecord) -> bool + 'a;

#[derive(Clone, Debug)]
enum Form {
    Whole(Arc<Record>),
    Edited(Arc<EditedRecord>),
}

#[derive(Debug)]
struct EditedRecord {
    base: Arc<Bytes>,
    edits: Box<[u8]>,
    value_len: usize,
    create_revision: Revision,
    mod_revision: Revision,
    version: u64,
}

impl From<Arc<Record>> for HeldRecord {
    fn from(record: Arc<Record>) -> Self {
        Self(Form::Whole(record))
    }
}

impl HeldRecord {
    /// The whole record.
    #[must_use]
    pub fn read(&self) -> Cow<'_, Arc<Record>> {
        match &self.0 {
            Form::Whole(record) => Cow::Borrowed(record),
            Form::Edited(edited) => Cow::Owned(Arc::new(Record {
                value: edits::apply(&edited.edits, &edited.base, edited.value_len).into(),
                create_revision: edited.create_revision,
                mod_revision: edited.mod_revision,
                version: edited.version,
                lease: 0,
            })),
        }
    }

    #[must_use]
    pub fn value_len(&self) -> usize {
        match &self.0 {
            Form::Whole(record) => record.value.len(),
            Form::Edited(edited) => edited.value_len,
        }
    }

    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        match &self.0 {
            Form::Whole(record) => record.mod_revision,
            Form::Edited(edited) => edited.mod_revision,
        }
    }
}

/// The base values that new values are compared with. Each recently written family ([`family_of`]) has one base.
#[derive(Debug, Default)]
pub(crate) struct Bases {
    /// Indexed by the family's hash. On a collision, the newer family wins. Empty until the first value arrives.
    slots: Vec<Option<Box<Base>>>,
}

#[derive(Debug)]
struct Base {
    family: u64,
    value: Arc<Bytes>,
    /// The search index of the base. It is built only when a second value arrives, because most families have just one.
    words: Option<WordIndex>,
}

impl Bases {
    /// Returns the form in which to keep a record. A record that resembles no base becomes the base of its family.
    pub fn hold(&mut self, key: &[u8], record: &Arc<Record>) -> HeldRecord {
        let bytes_min = if record.version == 1 { VALUE_BYTES_MIN } else { CHANGED_VALUE_BYTES_MIN };
        if record.lease != 0 || !(bytes_min..=edits::VALUE_BYTES_MAX).contains(&record.value.len()) {
            return Arc::clone(record).into();
        }
        let family = family_of(key, record.value.len());
        self.slots.resize_with(FAMILIES_MAX, || None);
        let slot = &mut self.slots[family as usize % FAMILIES_MAX];
        if let Some(edited) = slot.as_mut().filter(|base| base.family == family).and_then(|base| base.edit(record)) {
            return HeldRecord(Form::Edited(Arc::new(edited)));
        }
        *slot = Some(Box::new(Base { family, value: Arc::new(record.value.clone()), words: None }));
        Arc::clone(record).into()
    }
}

impl Base {
    fn edit(&mut self, record: &Record) -> Option<EditedRecord> {
        let words = self.words.get_or_insert_with(|| WordIndex::of(&self.value));
        Some(EditedRecord {
            edits: edits::find(&record.value, &self.value, words, record.value.len() / 3)?,
            base: Arc::clone(&self.value),
            value_len: record.value.len(),
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            version: record.version,
        })
    }
}

/// Returns the id of a value's family, a group of values that are probably similar. The id is a hash of the value's
/// approximate length and of its key up to the last hyphen or slash. The rest of the key is left out because it may be
/// a generated suffix. The length is included so that objects at different stages of their life get different bases.
fn family_of(key: &[u8], value_len: usize) -> u64 {
    let stem_len = key.iter().rposition(|byte| matches!(byte, b'-' | b'/')).unwrap_or(0);
    mix(u64::from(crc32fast::hash(&key[..stem_len])) << 32 | (value_len / LENGTH_STEP) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(number: u64, version: u64, fields: u64) -> Arc<Record> {
        let spec: String = (0..fields).map(|field| format!("\"field{field}\":\"{:x}\",", mix(field))).collect();
        let value = format!("{{\"name\":\"web-{number:05}\",\"uid\":\"{:016x}\",{spec}}}", mix(number));
        let (create_revision, mod_revision) = (Revision(number), Revision(number + version));
        Arc::new(Record { value: value.into(), create_revision, mod_revision, version, lease: 0 })
    }

    /// Passes ten records to `hold`, and checks that they read back unchanged. Returns how many are stored whole.
    fn count_whole(key: impl Fn(u64) -> String, record: impl Fn(u64) -> Arc<Record>) -> usize {
        let mut bases = Bases::default();
        let is_whole = |number: &u64| {
            let record = record(*number);
            let held = bases.hold(key(*number).as_bytes(), &record);
            assert_eq!(*held.read(), record);
            assert_eq!((held.value_len(), held.mod_revision()), (record.value.len(), record.mod_revision));
            !matches!(held.0, Form::Edited(edited) if edited.edits.len() <= record.value.len() / 10)
        };
        (0..10).filter(is_whole).count()
    }

    fn web(number: u64) -> String {
        format!("pods/shop/web-{number}")
    }

    #[test]
    fn replicas_share_the_first_one() {
        assert_eq!(count_whole(web, |number| replica(number, 3, 100)), 1);
    }

    #[test]
    fn families_and_stages_that_are_written_in_turns_each_have_a_base() {
        let two_names = |number| format!("pods/shop/{}-{number}", ["web", "db"][number as usize % 2]);
        assert_eq!(count_whole(two_names, |number| replica(number, 1, 100)), 2);
        assert_eq!(count_whole(web, |number| replica(number, 1, 100 + number % 2 * 50)), 2);
    }

    #[test]
    fn small_values_are_shared_only_until_they_change() {
        assert_eq!(count_whole(web, |number| replica(number, 1, 30)), 1);
        assert_eq!(count_whole(web, |number| replica(number, 2, 30)), 10);
    }

    #[test]
    fn large_leased_and_unlike_values_stay_whole() {
        assert_eq!(count_whole(web, |number| replica(number, 1, 2_000)), 10);
        assert_eq!(count_whole(web, |number| Arc::new(Record { lease: 7, ..(*replica(number, 1, 100)).clone() })), 10);
        let noise = |number: u64| (0..200).flat_map(|at| mix(number << 16 | at).to_le_bytes()).collect();
        let unlike = |number| Arc::new(Record { value: noise(number), ..(*replica(number, 1, 0)).clone() });
        assert_eq!(count_whole(web, unlike), 10);
    }
}
