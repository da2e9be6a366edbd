//! The real disk, network and clock, and the threads that run the pure cores.
//!
//! Knows: files, threads, time. Does not know: Kubernetes, or any decisions; the cores make these. Start reading at
//! [`LocalStore`].

mod clock;
mod condvar;
mod disk;
pub mod dns;
mod driver;
pub mod members;
mod membership;
mod purge;
mod rng;
mod saved;
pub mod scheduler;
mod store;

pub use clock::SystemClock;
pub use disk::{DirectoryDisk, write_fsync_metrics};
pub use membership::MembershipError;
pub use rng::SystemRng;
pub use saved::save_state;
pub use store::{LocalStore, OpenError, Options, Stats};
