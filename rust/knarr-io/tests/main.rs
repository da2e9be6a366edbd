//! The crate's integration tests. They share one binary, which compiles much faster than one for each file.

mod learner;
mod local_store;
mod members;
mod rounds;
mod scheduler;
mod store_suite;
#[path = "../../knarr-store/tests/suite/mod.rs"]
mod suite;
