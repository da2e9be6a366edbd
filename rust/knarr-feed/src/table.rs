//! A master's table of one kind. It collects changes, and encodes them as one tick.
//!
//! A tick holds the final state of everything that was *touched* in it, even if it changed back. So it applies to the
//! table as it was at any revision within the tick, and masters need not agree on where their ticks end:
//!
//! ```text
//!   revision      10    11         12    13         14
//!   endpoint      ready not ready  .     ready      .
//!   master A      |----- tick -----|----- tick -----|     a node gets A's first tick, and moves to B at 12
//!   master B      |------------- tick --------------|     B's tick says "ready", although 10 and 14 do not differ
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use knarr_value::Value;

use crate::codec::{Malformed, Reader, put_bytes, put_number};
use crate::message::{Batch, BatchWriter, Record};
use crate::object::{DigestKey, Name, Object};
use crate::projection::Kind;
use crate::shares::{LIMITS, Limits, Shares};

/// One object's new state, reduced to what agents read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub(crate) name: Name,
    created: u64,
    pub(crate) object: Option<Object>,
}

impl Row {
    /// `created` is the revision of the object's creation. `whole` is None if the object was deleted.
    pub fn new(kind: Kind, namespace: &str, name: &str, created: u64, whole: Option<&Value>) -> Self {
        Self { name: format!("{namespace}/{name}").into(), created, object: whole.map(|whole| kind.project(whole)) }
    }

    /// The row as a frame of the watch hub.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_bytes(&mut out, self.name.as_bytes());
        put_number(&mut out, self.created);
        out.extend_from_slice(self.object.as_ref().map_or(&[], Object::as_bytes));
        out.into_boxed_slice().into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let (name, created) = (reader.text()?.into(), reader.number()?);
        let object = (!reader.is_empty()).then(|| Object::from_bytes(reader.0)).transpose()?;
        Ok(Self { name, created, object })
    }
}

/// What the current tick has touched in one object.
enum Touched {
    /// The object was created or deleted, or changed so much that it is sent whole.
    Whole,
    Parts(BTreeSet<Box<[u8]>>),
}

pub struct Table {
    pub(crate) key: DigestKey,
    pub(crate) objects: BTreeMap<Name, Object>,
    pub(crate) digest: u64,
    touched: BTreeMap<Name, Touched>,
    /// None for Nodes, which no tenant writes.
    shares: Option<Shares>,
}

impl Table {
    pub fn new(kind: Kind, key: DigestKey) -> Self {
        Self::with_limits(key, (kind != Kind::Nodes).then_some(LIMITS))
    }

    pub(crate) fn with_limits(key: DigestKey, limits: Option<Limits>) -> Self {
        Self { key, objects: BTreeMap::new(), digest: 0, touched: BTreeMap::new(), shares: limits.map(Shares::new) }
    }

    /// Adds an object that exists when the table starts. It is part of no tick.
    pub fn load(&mut self, row: Row) {
        self.apply(row);
        self.touched.clear();
    }

    /// Applies the store's next change.
    pub fn apply(&mut self, row: Row) {
        match &mut self.shares {
            Some(shares) => {
                for (name, object) in shares.put(&row.name, row.created, row.object) {
                    self.show(name, object);
                }
            }
            None => self.show(row.name, row.object),
        }
    }

    fn show(&mut self, name: Name, new: Option<Object>) {
        if self.objects.get(&name) == new.as_ref() {
            return;
        }
        let old = match &new {
            Some(new) => self.objects.insert(name.clone(), new.clone()),
            None => self.objects.remove(&name),
        };
        self.digest = self.key.update(self.digest, &name, old.as_ref(), new.as_ref());
        let touched = self.touched.entry(name).or_insert_with(|| Touched::Parts(BTreeSet::new()));
        if let (Touched::Parts(keys), Some(old), Some(new)) = (&mut *touched, &old, &new) {
            keys.extend(old.differing_keys(new).into_iter().map(Box::from));
            if keys.len() <= new.parts().count() {
                return;
            }
        }
        *touched = Touched::Whole;
    }

    /// Whether the current tick has touched anything.
    pub fn has_changes(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Ends the current tick. The table must have all changes up to `revision`, and no later one.
    pub fn end_tick(&mut self, revision: u64) -> Batch {
        let mut writer = BatchWriter::new(false, revision, self.digest);
        for (name, touched) in &std::mem::take(&mut self.touched) {
            let record = match (self.objects.get(name), touched) {
                (None, _) => Record::Deleted,
                (Some(object), Touched::Whole) => Record::Whole(object.clone()),
                (Some(object), Touched::Parts(keys)) => {
                    let values: BTreeMap<_, _> = object.parts().filter(|(key, _)| keys.contains(*key)).collect();
                    Record::Parts(keys.iter().map(|key| (&**key, values.get(&**key).copied())).collect())
                }
            };
            writer.add(name, &record);
        }
        writer.finish()
    }

    /// Encodes all objects. Call it between two ticks; `revision` is the table's.
    pub fn snapshot(&self, revision: u64) -> Batch {
        assert!(!self.has_changes(), "a snapshot is taken between two ticks");
        let mut writer = BatchWriter::new(true, revision, self.digest);
        self.objects.iter().for_each(|(name, object)| writer.add(name, &Record::Whole(object.clone())));
        writer.finish()
    }
}
