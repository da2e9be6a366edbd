//! A simulator that runs the store, injects faults and checks invariants. A seed determines the faults, so every run
//! can be repeated.
//!
//! Knows: the pure cores, and every way in which disk, network and processes may fail. Does not know: real time,
//! threads, disks. [`run`] simulates a single store from one number: writes, snapshots, compaction, power losses at any
//! disk operation, flipped bits. The same seed always gives the same trace. Start reading at `world.rs`. [`SimDisk`]
//! gives exactly the guarantees of [`knarr_base::disk`], and no more.

mod disk;
mod group;
pub mod invariants;
mod model;
mod world;

pub use disk::SimDisk;
pub use group::{GroupBug, GroupReport, run_fail_over, run_group, run_group_verbose, run_upgrade};
pub use model::Model;
pub use world::{Bug, Report, run, run_losing_power_at, run_with_bug};
