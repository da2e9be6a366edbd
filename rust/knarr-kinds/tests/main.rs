//! The crate's integration tests. They share one binary, which compiles much faster than one for each file.

mod fuzzed;
mod laws;
mod steps;
mod stored;
mod tables;
mod verdicts;
