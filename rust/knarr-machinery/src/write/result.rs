//! [`WriteResult`]: the result of writing an object.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_store::Record;
use knarr_value::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    Create,
    /// Includes updates that changed nothing.
    Update,
    Remove,
}

/// An object after a write; its last state if the write removed it.
pub(crate) struct WriteResult {
    pub kind: WriteKind,
    pub stored: Bytes,
    /// The value from which `stored` was encoded, if available.
    pub value: Option<Value>,
    /// The object's revision; 0 for a dry-run create.
    pub revision: Revision,
}

impl WriteResult {
    /// The result of a write that left `record` unchanged.
    pub fn unchanged(record: &Record) -> Self {
        Self { kind: WriteKind::Update, stored: record.value.clone(), value: None, revision: record.mod_revision }
    }
}
