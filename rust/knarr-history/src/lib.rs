//! A master's record of who changed what. It can also reconstruct past states of the cluster.
//!
//! Knows: the store's changes and their authors, segments on the trait `Disk`, how long each change is kept. Does not
//! know: who may read a change, HTTP, other masters. Start reading at [`History`].
//!
//! ```text
//!  store --> queue --> recorder --> log: [segment][segment]  gap  [segment][being written]
//!    |                                     |
//!    '--- current objects --> past <-------'--> search, export
//! ```
//!
//! Each recorded change holds the old and the new version of its object. So a past state is the store's current state
//! with the later changes undone, and no copy of the whole cluster is ever written. Each segment names the revisions
//! that it covers. A gap is a range of revisions that no segment covers.

mod block;
mod change;
mod erasure;
mod error;
mod frame;
mod history;
mod host;
mod index;
mod log;
mod past;
mod point;
mod queue;
mod recorder;
mod retention;
mod search;
mod secrets;
mod segment;
mod set_aside;
mod transfer;
mod view;
mod writer;

pub use change::{ObjectKey, RecordedChange, Version};
pub use error::Error;
pub use history::History;
pub use host::Host;
pub use point::Point;
pub use retention::Settings;
pub use search::{Include, Page, Search};
pub use set_aside::SetAside;
pub use view::{Gap, View};
