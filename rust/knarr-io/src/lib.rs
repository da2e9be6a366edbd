//! The real disk, network and clock, and the threads that run the pure cores.
//!
//! Knows: files, threads, time. Does not know: Kubernetes, or any decisions; the cores make these. Start reading at
//! [`LocalStore`].
//!
//! `system/` wraps the operating system. `store/` runs a member of the store, and `members/` connects it to the others.
//! `scheduler/` runs the scheduler, and `dns/` the DNS server. `logging.rs` writes the log lines of all crates.

pub mod dns;
pub mod logging;
pub mod members;
pub mod scheduler;
mod store;
mod system;

pub use store::backup::save_state;
pub use store::membership::MembershipError;
pub use store::{LocalStore, OpenError, Options, Stats};
pub use system::clock::SystemClock;
pub use system::disk::{DirectoryDisk, write_fsync_metrics};
pub use system::rng::SystemRng;
