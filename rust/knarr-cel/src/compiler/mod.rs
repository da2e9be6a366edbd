//! Checks the types of a syntax tree, estimates its cost, and turns it into a plan.

pub mod check;
pub mod estimate;
pub mod lint;
pub mod plan;
pub mod types;
