//! The parts of an API server.

pub(crate) mod admission;
pub(crate) mod aggregator;
pub(crate) mod audit;
pub(crate) mod clock;
pub(crate) mod gateway;
pub(crate) mod machinery;
pub(crate) mod quota;
pub(crate) mod response_stream;
pub(crate) mod routes;
pub(crate) mod user;
