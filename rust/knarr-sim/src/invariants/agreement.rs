//! Members that have applied the same entries have the same state.
//!
//! Source: Raft, figure 3, State Machine Safety; docs/maintainers/invariants.md, 5.

use std::collections::BTreeMap;

use knarr_base::{LogIndex, MemberId};

use super::Verdict;

/// The first digest that was reported for each applied index, and the member that reported it.
#[derive(Debug, Default)]
pub struct AgreementChecker(BTreeMap<LogIndex, (u64, MemberId)>);

impl AgreementChecker {
    /// Checks that `member` has the same digest at index `applied` as all other members.
    pub fn check(&mut self, member: MemberId, applied: LogIndex, digest: u64) -> Verdict {
        let (known, other) = *self.0.entry(applied).or_insert((digest, member));
        if known == digest {
            return Ok(());
        }
        Err(format!("members {other} and {member} have applied the log up to {applied} and hold different states"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_fail() {
        let mut agreement = AgreementChecker::default();
        assert!(agreement.check(MemberId(1), LogIndex(7), 1).is_ok());
        assert!(agreement.check(MemberId(2), LogIndex(8), 2).is_ok());
        assert!(agreement.check(MemberId(2), LogIndex(7), 1).is_ok());
        assert!(agreement.check(MemberId(3), LogIndex(7), 2).is_err());
    }
}
