//! An external etcd as a store.
//!
//! ```text
//!   txn ------> etcd transaction --------------> etcd
//!    ^                                            |  watch of everything under the prefix
//!    |  once the watch has reached its revision   v
//!    '---------------- waiters <-------- Machine (index, history, sinks) ------> reads, lists, watches
//! ```
//!
//! Knows: the etcd v3 API, its errors and limits. Does not know: what the keys and values mean. Start reading at
//! [`EtcdStore`]. `layout.rs` shows the keys in etcd, `feed.rs` how the state in memory is kept up to date, `txn.rs`
//! how a transaction is translated, `election.rs` how the masters agree on a leader, and `read_lease.rs` when a read
//! need not ask etcd.

mod api;
mod client;
mod connect;
mod copy;
mod election;
mod error;
mod feed;
mod group;
mod key_locks;
mod layout;
mod leases;
mod maintenance;
mod members;
mod pages;
mod preflight;
mod progress;
mod read_lease;
mod shared;
mod store;
mod tls;
mod txn;

pub use connect::Options;
pub use copy::{CopyError, CopyReport, copy, first_difference};
pub use error::ConnectError;
pub use group::Master;
pub use members::Member;
pub use store::{EtcdStore, Stats};
pub use tls::TlsFiles;
