//! Lets a watch name some fields, and skip the modifications that leave all those fields unchanged. Every agent watches
//! all Nodes for their addresses. Without this filter, each agent would receive every status report of every other
//! node.

use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use hashbrown::HashMap;
use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_store::Record;
use knarr_value::{Str, Value, stored};

const FIELDS_MAX: usize = 8;
const PATH_BYTES_MAX: usize = 128;

/// The field paths that a watch cares about. Modifications that change none of them are not delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedFields(Arc<[Str]>);

impl ChangedFields {
    /// Parses comma-separated dotted paths. The error is a message for the client.
    pub fn parse(text: &str) -> Result<Self, String> {
        let paths: Arc<[Str]> = text.split(',').take(FIELDS_MAX + 1).map(Str::from).collect();
        if paths.len() > FIELDS_MAX {
            return Err(format!("must have at most {FIELDS_MAX} fields"));
        }
        if paths.iter().any(|path| path.len() > PATH_BYTES_MAX) {
            return Err(format!("a path must have at most {PATH_BYTES_MAX} bytes"));
        }
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        match paths.iter().find(|path| !path.split('.').all(is_name)) {
            Some(path) => Err(format!("\"{path}\" is not a path such as status.addresses")),
            None => Ok(Self(paths)),
        }
    }
}

impl fmt::Display for ChangedFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|path| write!(f, "{path},"))
    }
}

/// Compares the new and the old state of an object. Each field is compared only once, even if many watches name it.
pub(crate) struct FieldComparison {
    states: [Value; 2],
    differs: RefCell<HashMap<Str, bool>>,
}

impl FieldComparison {
    pub fn of(new: &Record, old: &Record) -> Option<Self> {
        Some(Self { states: [parse_if_small(new)?, parse_if_small(old)?], differs: RefCell::default() })
    }

    pub fn differs_in(&self, fields: &ChangedFields) -> bool {
        fields.0.iter().any(|path| {
            match self.states.each_ref().map(|state| path.split('.').try_fold(state, Value::get)) {
                [Some(new), Some(old)] => *self.differs.borrow_mut().entry(path.clone()).or_insert_with(|| new != old),
                [new, old] => new.is_some() != old.is_some(),
            }
        })
    }
}

/// Parses a record. Returns None for a large record, because parsing blocks writes. The change is then delivered
/// without comparing its fields.
fn parse_if_small(record: &Record) -> Option<Value> {
    let is_small = record.value.len() <= INLINE_BYTES_MAX;
    is_small.then(|| stored::to_value(&record.value, record.mod_revision.0).ok()).flatten()
}
