//! Accepts and opens connections: TCP, TLS, and when a connection is closed.

mod batching;
pub mod coalescing;
pub mod connections;
pub mod listen;
pub mod outbound;
pub mod revocable;
pub mod tls;
