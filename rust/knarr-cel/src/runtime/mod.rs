//! Evaluates a plan within limits on cost and memory.

pub mod cost;
pub mod equal;
pub mod error;
pub mod eval;
pub mod host;
pub mod memory;
pub mod val;
