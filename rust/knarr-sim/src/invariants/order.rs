//! Reads and writes are linearizable: a request that starts after a response sees at least the state of that response.
//!
//! Each response contains the revision of the state that it saw. So the order of operations is already known, and the
//! checker need not search for one. Two checks remain: the revisions must agree with real time, and each response must
//! match the state at its revision (`reads.rs`, `outcomes.rs`).
//!
//! Source: Herlihy and Wing 1990; etcd, "KV API guarantees", strict serializability.

use knarr_base::Revision;

use super::Verdict;

/// Tracks the highest revision in any response so far.
#[derive(Debug, Default)]
pub struct LinearizabilityChecker {
    reported: Revision,
}

/// The highest acknowledged revision at the start of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationStart(Revision);

impl LinearizabilityChecker {
    /// Records the start of an operation.
    #[must_use]
    pub fn begin(&self) -> OperationStart {
        OperationStart(self.reported)
    }

    /// Checks that a response is not stale. `at` is the revision that the operation created (if `wrote`) or read.
    pub fn end(&mut self, began: OperationStart, at: Revision, wrote: bool) -> Verdict {
        self.reported = self.reported.max(at);
        if at > began.0 || at == began.0 && !wrote {
            return Ok(());
        }
        let what = if wrote { "a write made" } else { "a read saw" };
        Err(format!("{what} revision {at}, and {} had been told of before it began", began.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_fail() {
        let mut order = LinearizabilityChecker::default();
        let (early, write) = (order.begin(), order.begin());
        assert!(order.end(write, Revision(5), true).is_ok());
        let (late, another) = (order.begin(), order.begin());
        assert!(order.end(early, Revision(4), false).is_ok(), "it ran beside the write");
        assert!(order.end(late, Revision(4), false).is_err(), "a stale read");
        assert!(order.end(late, Revision(5), false).is_ok());
        assert!(order.end(another, Revision(5), true).is_err(), "two writes made one revision");
    }
}
