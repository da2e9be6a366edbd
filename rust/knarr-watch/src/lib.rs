//! The watch hub, which serves all watches.
//!
//! [`Hub`] receives the store's changes in order and keeps the recent ones in a bounded ring buffer per resource. A
//! [`Watcher`] is a cursor into that buffer. Each event is encoded once per encoding and shared. An index finds the
//! watchers that a change affects. An idle watch needs a few hundred bytes, and no task, timer or buffer.
//!
//! Knows: keys, revisions, the header of stored objects, selectors. Does not know: kinds, encodings (they are functions
//! that it is given), HTTP, threads, timers (its owner calls [`Hub::tick`] once a second). It is pure: it gets its
//! clock from outside.
//!
//! The guarantee (docs/maintainers/invariants.md, 2): each watcher gets every event that matches its selection, once
//! and in revision order. This also holds if the watcher reconnects from a revision that it has received. If that
//! revision is too old, the watcher gets a 410. A slow watcher loses nothing: it continues from the ring buffer, then
//! from the store's history. The guarantee requires that a transaction changes at most one object of a resource.
//! Otherwise a client could resume from a revision after seeing only some of that revision's changes.
//!
//! Start reading at [`hub`], then `watcher`.

mod changed_fields;
mod class;
mod convert;
mod encoding;
mod event;
mod history_index;
mod history_steps;
mod hub;
mod index;
mod labels;
mod match_cache;
mod missed;
mod namespace_set;
mod occurrences;
mod replays;
mod ring;
mod watcher;
mod wheel;

pub use changed_fields::ChangedFields;
pub use convert::{Change, ConversionResult, Convert, ConvertedEvent};
pub use encoding::{EncodeJob, EncodeWorker};
pub use event::{Encoder, EncodingId, HubEvent, Kind};
pub use hub::{Hub, Limits, ResourceId};
pub use labels::StoredLabels;
pub use namespace_set::NamespaceSet;
pub use watcher::{InitialObjects, WatchItem, WatchSpec, Watcher, hash_user};
