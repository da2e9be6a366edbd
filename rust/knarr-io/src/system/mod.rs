//! The operating system's clocks, disks, randomness and condition variables.

pub mod clock;
pub mod condvar;
pub mod disk;
pub(crate) mod parallel;
pub mod rng;
