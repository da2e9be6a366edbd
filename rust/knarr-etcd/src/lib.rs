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
//! [`EtcdStore`]. `layout.rs` shows the keys in etcd, `feed.rs` how the state in memory is kept up to date, `txn.rs` how
//! a transaction is translated, `lead.rs` how the masters agree on a leader, and `sole.rs` when a read need not ask etcd.

mod api;
mod calls;
mod connect;
mod copy;
mod enter;
mod feed;
mod layout;
mod lead;
mod leases;
mod members;
mod pages;
mod progress;
mod shared;
mod sole;
mod store;
mod tls;
mod turns;
mod txn;
mod upkeep;

pub use connect::{ConnectError, Options, TlsFiles};
pub use copy::{Copied, CopyError, copy, difference};
pub use lead::Master;
pub use members::Member;
pub use store::{EtcdStore, Stats};
