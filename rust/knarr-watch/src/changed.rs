//! Watches that care about a few fields only. Every agent watches all Nodes for their addresses, and would otherwise
//! receive every status report of every other node.

use std::fmt;
use std::sync::Arc;

use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_store::Record;
use knarr_value::{Str, Value, stored};

const FIELDS_MAX: usize = 8;

/// A modification is delivered only if it changes one of these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedFields(Arc<[Str]>);

impl ChangedFields {
    /// text: dotted paths, separated by commas. Errors: the reason, for the client.
    pub fn parse(text: &str) -> Result<Self, String> {
        let paths: Arc<[Str]> = text.split(',').map(Str::from).collect();
        if paths.len() > FIELDS_MAX {
            return Err(format!("must have at most {FIELDS_MAX} fields"));
        }
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        match paths.iter().find(|path| !path.split('.').all(is_name)) {
            Some(path) => Err(format!("\"{path}\" is not a path such as status.addresses")),
            None => Ok(Self(paths)),
        }
    }

    pub(crate) fn differ(&self, [new, old]: &[Value; 2]) -> bool {
        self.0.iter().any(|path| {
            let names: Vec<&str> = path.split('.').collect();
            new.path(&names) != old.path(&names)
        })
    }
}

impl fmt::Display for ChangedFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|path| write!(f, "{path},"))
    }
}

/// None for a large object, because writes wait while it is parsed. Its changes are all delivered.
pub(crate) fn parsed(record: &Record) -> Option<Value> {
    let is_small = record.value.len() <= INLINE_BYTES_MAX;
    is_small.then(|| stored::to_value(&record.value, record.mod_revision.0).ok()).flatten()
}
