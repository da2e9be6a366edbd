//! [`Written`]: the result of writing an object.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::Record;
use knarr_value::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Did {
    Create,
    /// Also if nothing had to be changed.
    Update,
    Remove,
}

/// An object after a write; its last state if the write removed it.
pub(crate) struct Written {
    pub did: Did,
    pub stored: Bytes,
    /// The value from which `stored` was encoded, if available.
    pub value: Option<Value>,
    /// 0 for a dry run that created an object, which has no revision.
    pub revision: Revision,
}

impl Written {
    /// The object as it was read.
    pub fn unchanged(record: &Record) -> Self {
        Self { did: Did::Update, stored: record.value.clone(), value: None, revision: record.mod_revision }
    }
}
