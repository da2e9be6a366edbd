//! The crate's integration tests. They share one binary, which compiles much faster than one for each file.

mod initial_load;
mod laws;
mod long_history;
mod memory;
mod sharing;
mod suite;
