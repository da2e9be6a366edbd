//! The crate's integration tests. They share one binary, which compiles much faster than one for each file.

mod peer;
mod sole;
mod store;
#[path = "../../knarr-store/tests/suite/mod.rs"]
mod suite;
