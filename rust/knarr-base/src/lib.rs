//! Newtypes, limits, and the traits that separate the pure code from the outside world.
//!
//! Knows: types for ids and positions ([`Revision`], [`Term`], [`LogIndex`], [`MemberId`]), every limit of the system
//! with its reason ([`limits`]), and the traits through which a pure core uses a clock, randomness, a disk and a
//! network. Does not know: sockets, files, threads, Kubernetes. Start reading at [`disk`], which lists the guarantees
//! that knarr expects of storage. The simulated disk provides exactly these guarantees.

// The limits assume 64 bits, and the pause program implements system calls only for these two architectures.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
compile_error!("knarr runs on x86-64 and arm64 only; on a Raspberry Pi, install the 64-bit operating system");

use std::fmt;
use std::future::Future;
use std::pin::Pin;

pub mod clock;
pub mod disk;
pub mod limits;
pub mod marks;
pub mod net;
mod restart;
pub mod rng;

pub use clock::{Clock, Instant, WallTime};
pub use disk::{Disk, DiskError, DiskErrorKind, File};
pub use net::Net;
pub use restart::{panic_message, restart_on_panic};
pub use rng::{Rng, SeededRng};

/// A boxed future that can be passed between crates.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A boxed future that borrows. Large public functions return this type to save compile time, because an `async fn` is
/// compiled again in each crate that awaits it.
pub type BorrowedFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

macro_rules! position {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

position! {
    /// A revision of one key space. An empty key space starts at revision 1. Each transaction that changes something
    /// creates the next revision.
    Revision
}
position! {
    /// A term in Raft, with at most one leader.
    Term
}
position! {
    /// A position in Raft's log; 1 is the first entry.
    LogIndex
}
position! {
    /// The id of a member of the Raft group. (Nodes run pods; members are in Raft.)
    MemberId
}

impl Revision {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The user who sent a request, as determined by authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct User {
    /// User name, e.g. `system:node:a`.
    pub name: String,
    /// Unique id; empty if the authenticator has none.
    pub uid: String,
    /// Groups, including `system:authenticated`.
    pub groups: Vec<String>,
    /// Additional attributes, with a list of values for each key.
    pub extra: Vec<(String, Vec<String>)>,
}
