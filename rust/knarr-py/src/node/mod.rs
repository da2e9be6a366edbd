//! The parts of a node's agent.

pub(crate) mod dns;
pub(crate) mod forwarder;
pub(crate) mod log_export;
pub(crate) mod logs;
pub(crate) mod server;
pub(crate) mod spdy;
