//! How nodes move between masters.
//!
//! A node has a connection to two masters. Its watches run at the *primary*. The *standby* gets its Lease renewals, and
//! takes over when the primary is lost or stops. On each connection the node holds one request open, the *hold*, on
//! which that master sends its status, and the *call* to move.
//!
//! ```text
//!            watches, requests                     probes, twice a second
//!   node -------------------------> primary <---------------------------.
//!     |      Lease                                                       |
//!     '---------------------------> standby <---------------------------'
//!            <- status, call          calls the nodes of a lost peer, as fast as it can serve them
//! ```
//!
//! Knows: the protocol, a node's choice of masters, and a master's order and pace of calls. Does not know: sockets,
//! HTTP, clocks, credentials. Times are durations since any start. knarr-client drives the node's side, and
//! knarr-gateway the master's.
//!
//! Start reading at `protocol.rs`. Then `choice/` is the node, and `roster.rs` the master.

mod choice;
mod group;
mod handover;
mod pace;
mod peer;
mod protocol;
mod roster;

pub use choice::{Address, Choice, Event, LinkId, WantedLink};
pub use group::{Group, Readiness, header};
pub use handover::Handover;
pub use peer::{BEAT, Peer, Verdict};
pub use protocol::{Member, Notice, PATH, Role, State, Status, spread_for};
pub use roster::{HoldId, Message, Roster};
