//! The operating system's clocks, disks, randomness, event loops and condition variables.

pub mod clock;
pub mod condvar;
pub mod disk;
pub(crate) mod event_loop;
pub(crate) mod parallel;
pub mod rng;
