//! The invariants, one file each. Each file names its source and has a test that shows that the check can fail. The
//! checks are pure functions, so they also work on data of real clusters.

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
