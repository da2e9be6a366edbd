//! Indexed caches of selected fields, which controllers and agents read.
//!
//! Knows: the JSON text of lists and watch events, field paths, owners, labels, selectors. Does not know: HTTP, Python,
//! any kind, a clock.
//!
//! ```text
//!   bytes of LIST / WATCH --> Projection::parse_* --> Batch (ranges into the bytes, nothing copied)   no lock held
//!                                                       |
//!   View::apply <---------------------------------------+    interned, indexed; changed keys go to the subscriptions
//!     |  get, by_uid, owned_by, in_namespace, select, with_field --> Record (one atom per declared field)
//!     +-> take_changed_keys(subscription) --> keys, each once
//! ```
//!
//! A field is stored as the interned JSON text at its path. Pods of one ReplicaSet share the texts of their labels,
//! owners, phase, node and images. So a pod needs only its name, its uid, four bytes per field and its index entries:
//! about 300 bytes (`examples/memory.rs` measures it). Start reading at `view.rs`.

mod counts;
mod feed;
mod items;
mod ownership;
mod path;
mod pool;
mod record;
pub mod scan;
mod selector;
mod token_volume;
mod tracker;
mod uid;
mod view;

pub use counts::Group;
pub use feed::{EVENT_BYTES_MAX, Feed, Receiver};
pub use ownership::Ownership;
pub use path::{Batch, Change, ChangeKind, FieldRanges, Page, Projection};
pub use pool::{Atom, Labels, Owner, TextPool};
pub use record::Record;
pub use selector::Selector;
pub use token_volume::mask_token_volumes;
pub use tracker::{Scope, Tracker};
pub use uid::Uid;
pub use view::View;
pub use view::subscription::{Mapping, SubscriptionId};

/// Errors in a declaration or in the bytes from a server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{path:?} is not a field path: {why}")]
    Path { path: String, why: &'static str },
    #[error("not the JSON of a list or watch at byte {offset}: {why}")]
    Json { offset: usize, why: &'static str },
    /// A watch sent an ERROR event; contains the JSON text of its Status.
    #[error("the watch ended with {0}")]
    Status(Box<str>),
    #[error("an object has no metadata.{missing}")]
    Metadata { missing: &'static str },
    #[error("{field:?} is not indexed")]
    NotIndexed { field: String },
}
