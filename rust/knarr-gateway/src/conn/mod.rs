//! Accepts and opens TCP and TLS connections, and decides when to close them.

mod batching;
pub mod coalescing;
pub mod connections;
pub mod listen;
pub mod outbound;
pub mod revocable;
pub mod tls;
