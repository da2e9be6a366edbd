//! The invariants, one file each. Each file cites the source of its invariant, and tests that the check can fail. The
//! checks are pure functions, so they also work on data from real clusters.

pub mod acknowledged;
pub mod agreement;
pub mod damage;
pub mod history;
pub mod leaders;
pub mod order;
pub mod outcomes;
pub mod reads;
pub mod recovery;
pub mod watches;

/// The result of a check. The error describes the violated invariant.
pub type Verdict = Result<(), String>;
