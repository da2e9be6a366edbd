//! The declared fields of one object.

use crate::pool::Atom;
use crate::uid::Uid;

/// The stored part of one object: its identity, and one atom (the id of an interned JSON text) per declared field. The
/// atom is 0 if the field is absent or null.
#[derive(Debug)]
pub struct Record {
    pub uid: Uid,
    pub namespace: Atom,
    pub name: Box<str>,
    pub revision: u64,
    /// The interned field values: labels, owners, then the declared fields in order.
    pub slots: Box<[Atom]>,
    /// The generation of the last list in which the object was seen. If a newer list finishes without the object, the
    /// record is removed.
    pub(crate) list_generation: u32,
}
