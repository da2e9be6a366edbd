//! The limit on the work for one pod. A step is a check of a device, or a unit of CEL's cost.

use knarr_base::limits::{DEVICE_SEARCH_FREE_STEPS, DEVICE_SEARCH_STEPS_MAX};

use crate::Failure;

/// The steps for one attempt to place one pod, over all nodes.
#[derive(Clone, Debug)]
pub struct Budget {
    left: u64,
    spent: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(DEVICE_SEARCH_STEPS_MAX)
    }
}

impl Budget {
    pub fn new(steps: u64) -> Self {
        Self { left: steps, spent: 0 }
    }

    /// Whether no steps are left, so that every further search fails.
    pub fn is_exhausted(&self) -> bool {
        self.left == 0
    }

    /// All steps so far, including each node's free steps, which are not deducted from the budget.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    pub(crate) fn spend(&mut self, steps: u64) -> Result<(), Failure> {
        self.spent = self.spent.saturating_add(steps);
        self.left = self.left.saturating_sub(steps);
        if self.is_exhausted() { Err(Failure::SearchLimit) } else { Ok(()) }
    }

    /// Returns the steps that one node may use: a quarter of the remaining budget, plus half of
    /// `DEVICE_SEARCH_FREE_STEPS`. The first `DEVICE_SEARCH_FREE_STEPS` steps of each node are not deducted from the
    /// budget. So a node's share shrinks towards that constant, and a short search still gets enough steps after any
    /// number of long searches. Only an expensive selector can exhaust the whole budget, because its evaluation is not
    /// interrupted.
    pub(crate) fn part_for_node(&self) -> Self {
        Self::new(if self.is_exhausted() { 0 } else { self.left / 4 + DEVICE_SEARCH_FREE_STEPS / 2 })
    }

    pub(crate) fn deduct(&mut self, part: &Self) {
        self.spent = self.spent.saturating_add(part.spent);
        self.left = self.left.saturating_sub(part.spent.saturating_sub(DEVICE_SEARCH_FREE_STEPS));
    }
}
