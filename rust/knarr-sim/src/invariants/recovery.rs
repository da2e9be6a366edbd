//! After the last fault, every member comes back, votes, serves requests, and reaches the same state as the others.
//!
//! Source: docs/maintainers/invariants.md, 10. (Raft guarantees this as long as a majority can communicate.)

use knarr_base::{LogIndex, MemberId};

use super::Verdict;

/// The state of a member, some time after the last fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinalState {
    pub member: MemberId,
    pub votes: bool,
    pub leads: bool,
    /// Whether the member has answered a write and a linearizable read since the faults ended.
    pub served: bool,
    pub applied: LogIndex,
    pub digest: u64,
}

/// Checks that the group has the size `members` and exactly one leader, and that all members vote, serve and agree.
pub fn check(members: usize, seen: &[FinalState]) -> Verdict {
    if seen.len() != members {
        return Err(format!("{} of {members} members are there", seen.len()));
    }
    if seen.iter().filter(|member| member.leads).count() != 1 {
        return Err(format!("not one member leads: {seen:?}"));
    }
    for member in seen {
        if !member.votes || !member.served {
            return Err(format!("member {} does not vote or does not serve: {seen:?}", member.member));
        }
        if (member.applied, member.digest) != (seen[0].applied, seen[0].digest) {
            return Err(format!("members have not come to the same state: {seen:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_fail() {
        let good =
            FinalState { member: MemberId(1), votes: true, leads: true, served: true, applied: LogIndex(9), digest: 1 };
        let other = FinalState { member: MemberId(2), leads: false, ..good };
        assert!(check(2, &[good, other]).is_ok());
        assert!(check(3, &[good, other]).is_err());
        assert!(check(2, &[other, other]).is_err() && check(2, &[good, good]).is_err());
        assert!(check(2, &[good, FinalState { votes: false, ..other }]).is_err());
        assert!(check(2, &[good, FinalState { served: false, ..other }]).is_err());
        assert!(check(2, &[good, FinalState { applied: LogIndex(8), ..other }]).is_err());
        assert!(check(2, &[good, FinalState { digest: 2, ..other }]).is_err());
    }
}
