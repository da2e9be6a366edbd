//! The limits of each client and user, and their shares of the server's pools.

pub mod account;
pub mod clients;
pub mod offload;
pub mod open_files;
pub mod response_budget;
pub mod shares;
pub mod stream_usage;
