//! A node's feed: one stream that carries all its watches, and the differences of Services, endpoints and routes.
//!
//! Knows: the frames of the stream; which fields of Services, EndpointSlices and Nodes an agent reads; how a master
//! encodes their changes, and how a node applies and verifies them. Does not know: HTTP, users, the store, time.
//! The server is `knarr-gateway/src/feed/`, and the client is `knarr-client/src/feed/`.
//!
//! ```text
//!   master                                                                      node
//!   object --projection--> Table --tick, snapshot--> Log --Cursor--> frames --> Replica --> Changes, as JSON
//!                          once for all nodes              one per node
//! ```
//!
//! Start reading at `frames`, then `table`. docs/maintainers/decisions/0041-feed.md has the reasons.

mod codec;
mod frames;
mod log;
mod message;
mod object;
mod projection;
mod replica;
mod shares;
mod table;
#[cfg(test)]
mod tests;

pub use codec::Malformed;
pub use frames::{Command, Frame, FrameReader, PATH, PIECE_BYTES_MAX, SUBSCRIPTIONS_MAX, Target};
pub use log::{Cursor, Log, Step};
pub use message::Batch;
pub use object::DigestKey;
pub use projection::Kind;
pub use replica::{Changes, Drift, Replica};
pub use table::{Row, Table};
