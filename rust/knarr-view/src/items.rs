//! Support for fields whose value is a list of JSON objects. [`ItemIndex`] indexes records by one member of the list's
//! items. [`keep_members`] copies such a list, and keeps only some members of each item.

use std::collections::BTreeSet;

use crate::Error;
use crate::pool::{Atom, TextPool};
use crate::record::Record;
use crate::scan::{Cursor, unquote_json};

/// A member's value, the atom of the record's namespace, and the record's id.
type Entry = (Box<str>, u32, u32);

/// An index of the list field in `slot`. It finds the records in which some item's `member` equals a given string.
pub(crate) struct ItemIndex {
    pub slot: usize,
    pub member: Box<str>,
    entries: BTreeSet<Entry>,
}

impl ItemIndex {
    pub fn new(slot: usize, member: &str) -> Self {
        Self { slot, member: member.into(), entries: BTreeSet::new() }
    }

    pub fn add(&mut self, pool: &TextPool, id: u32, record: &Record) {
        self.entries.extend(self.entries_of(pool, id, record).unwrap_or_default());
    }

    pub fn remove(&mut self, pool: &TextPool, id: u32, record: &Record) {
        for entry in self.entries_of(pool, id, record).unwrap_or_default() {
            self.entries.remove(&entry);
        }
    }

    /// The ids of the records with this value, in one namespace or in all.
    pub fn find(&self, value: &str, namespace: Option<Atom>) -> impl Iterator<Item = u32> + use<'_> {
        let (first, last) = namespace.map_or((0, u32::MAX), |atom| (atom.0, atom.0));
        self.entries.range((Box::from(value), first, 0)..=(Box::from(value), last, u32::MAX)).map(|(_, _, id)| *id)
    }

    /// The index entries of a record. Fails if the field is absent, or is not a list of objects.
    fn entries_of(&self, pool: &TextPool, id: u32, record: &Record) -> Result<Vec<Entry>, Error> {
        let list = pool.text(record.slots[self.slot]);
        let mut entries = Vec::new();
        Cursor::new(list).for_each_element(|item| {
            item.for_each_member(|key, at| {
                let value = &list[at.skip()?];
                if key == self.member.as_bytes() {
                    entries.push((unquote_json(value).into(), record.namespace.0, id));
                }
                Ok(())
            })
        })?;
        Ok(entries)
    }
}

/// Copies the JSON of an object or of a list of objects, keeping only these members. Fails for any other JSON.
pub(crate) fn keep_members(text: &[u8], members: &[Box<str>]) -> Result<Vec<u8>, Error> {
    let copy_object = |object: &mut Cursor<'_>| {
        let mut kept = Vec::new();
        object.for_each_member(|key, at| {
            let value = &text[at.skip()?];
            if members.iter().any(|member| member.as_bytes() == key) {
                kept.push([b"\"", key, b"\":", value].concat());
            }
            Ok(())
        })?;
        Ok([b"{", &kept.join(&b',')[..], b"}"].concat())
    };
    let mut cursor = Cursor::new(text);
    if cursor.peek() == b'{' {
        return copy_object(&mut cursor);
    }
    let mut items = Vec::new();
    cursor.for_each_element(|item| copy_object(item).map(|copy| items.push(copy)))?;
    Ok([b"[", &items.join(&b',')[..], b"]"].concat())
}
