//! How long a master that is about to stop waits for its nodes to move.

use std::time::Duration;

/// The wait ends if no node has left for this long. The rest are dead, or have no other master.
const STALL: Duration = Duration::from_secs(5);
/// Nodes without a standby dial one within 40 s. The supervisor waits for a minute.
const WAIT_MAX: Duration = Duration::from_secs(50);

#[derive(Clone, Copy, Debug)]
pub struct Handover {
    began: Duration,
    fewest_nodes: usize,
    progressed_at: Duration,
}

impl Handover {
    #[must_use]
    pub fn new(now: Duration) -> Self {
        Self { began: now, fewest_nodes: usize::MAX, progressed_at: now }
    }

    /// Returns whether to go on waiting for these nodes.
    pub fn should_wait(&mut self, nodes: usize, now: Duration) -> bool {
        if nodes < self.fewest_nodes {
            self.fewest_nodes = nodes;
            self.progressed_at = now;
        }
        nodes > 0 && now < self.progressed_at + STALL && now < self.began + WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the wait ends, given the number of nodes at each second.
    fn end(nodes_at: impl Fn(u64) -> u64) -> u64 {
        let mut handover = Handover::new(Duration::ZERO);
        (0..).find(|at| !handover.should_wait(nodes_at(*at) as usize, Duration::from_secs(*at))).unwrap()
    }

    #[test]
    fn the_wait_ends_without_nodes_without_progress_or_at_its_limit() {
        assert_eq!(end(|at| 20 - at), 20);
        assert_eq!(end(|at| 20 - at.min(10)), 15);
        assert_eq!(end(|at| 1_000 - at), 50);
    }
}
