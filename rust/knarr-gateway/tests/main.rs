//! The crate's integration tests. They share one binary, which compiles much faster than one for each file.

mod feed;
mod feed_client;
mod limits;
mod masters;
mod node;
mod serve;
mod standby;
mod support;
