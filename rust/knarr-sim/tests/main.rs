//! The crate's integration tests. They share one binary, which compiles much faster than one for each file.

mod group;
mod seeds;
