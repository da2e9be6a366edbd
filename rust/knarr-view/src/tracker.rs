//! Finds the records that have changed since a reader's last call, so that the reader converts only those records.

use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::quality::FixedState;
use hashbrown::HashMap;

use crate::pool::TextPool;
use crate::record::Record;
use crate::uid::Uid;

#[derive(Default)]
struct Seen {
    revision: u64,
    /// A hash of the compared fields. If the reader wants every change of the object, this is the revision instead.
    fingerprint: u64,
    round: u64,
}

/// What one reader has seen of a set of records.
#[derive(Default)]
pub struct Tracker {
    seen: HashMap<Uid, Seen, FixedState>,
    round: u64,
}

impl Tracker {
    /// Compares `records` with the last call's records. Returns the new or changed ones, and the uids of the missing
    /// ones. With `slots`, only changes in those slots count.
    pub fn update<'v>(
        &mut self,
        pool: &TextPool,
        records: &mut dyn Iterator<Item = &'v Record>,
        slots: Option<&[usize]>,
    ) -> (Vec<&'v Record>, Vec<Uid>) {
        self.round += 1;
        let mut changed = Vec::new();
        for record in records {
            let seen = self.seen.entry(record.uid.clone()).or_default();
            if seen.revision != record.revision {
                let fingerprint = slots.map_or(record.revision, |slots| hash_fields(pool, record, slots));
                if seen.round == 0 || seen.fingerprint != fingerprint {
                    changed.push(record);
                }
                (seen.revision, seen.fingerprint) = (record.revision, fingerprint);
            }
            seen.round = self.round;
        }
        let round = self.round;
        (changed, self.seen.extract_if(|_, seen| seen.round != round).map(|(uid, _)| uid).collect())
    }
}

fn hash_fields(pool: &TextPool, record: &Record, slots: &[usize]) -> u64 {
    let mut hasher = FixedState::default().build_hasher();
    slots.iter().for_each(|&slot| pool.text(record.slots[slot]).hash(&mut hasher));
    hasher.finish()
}
