//! The members of the group. The list changes only through entries of the log, one member at a time, so that all
//! members agree on it at every index.

use knarr_base::MemberId;

/// A change of members, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A new member, which does not vote until it is promoted.
    Add(Member),
    /// A learner becomes a voter.
    Promote(MemberId),
    /// A voter gets another name or address.
    Update(Member),
    /// A member leaves permanently.
    Remove(MemberId),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's id, which is never reused.
    pub id: MemberId,
    /// The name of the member's node.
    pub name: String,
    /// The `IP:PORT` at which other members reach it.
    pub address: String,
    /// Whether the member votes; a member without a vote is still catching up.
    pub voter: bool,
}

/// The members of a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// A random id, created with the first member. Members of other clusters are refused.
    pub cluster: u64,
    /// Ordered by id.
    pub members: Vec<Member>,
    /// The highest id that was ever assigned.
    pub last: MemberId,
}

impl Membership {
    /// A new group with one voter.
    #[must_use]
    pub fn with_first_member(cluster: u64, name: &str, address: &str) -> Self {
        let id = MemberId(1);
        let first = Member { id, name: name.to_owned(), address: address.to_owned(), voter: true };
        Self { cluster, members: vec![first], last: id }
    }

    #[must_use]
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Whether `id` was a member and is no longer one.
    #[must_use]
    pub fn was_removed(&self, id: MemberId) -> bool {
        id <= self.last && self.get(id).is_none()
    }

    /// Whether `id` is the only member.
    #[must_use]
    pub fn is_only_member(&self, id: MemberId) -> bool {
        self.members.iter().all(|member| member.id == id)
    }

    #[must_use]
    pub fn voter_ids(&self) -> Vec<MemberId> {
        self.ids(true).into_iter().map(MemberId).collect()
    }

    /// The ids of the voters, or of the learners.
    pub(crate) fn ids(&self, voters: bool) -> Vec<u64> {
        self.members.iter().filter(|member| member.voter == voters).map(|member| member.id.0).collect()
    }

    /// Applies a change. Returns false if the id or name is taken, the member does not exist, or the change would
    /// remove the last voter. All members reach the same result.
    pub(crate) fn apply(&mut self, change: &Change) -> bool {
        match change {
            Change::Add(member) => {
                let named = self.members.iter().any(|other| other.name == member.name);
                if member.id.0 != self.last.0 + 1 || named {
                    return false;
                }
                self.last = member.id;
                self.members.push(member.clone());
                true
            }
            Change::Promote(id) => {
                let learner = self.members.iter_mut().find(|member| member.id == *id && !member.voter);
                learner.map(|member| member.voter = true).is_some()
            }
            Change::Update(member) => {
                let voter = self.members.iter_mut().find(|other| other.id == member.id && other.voter);
                voter.map(|voter| voter.clone_from(member)).is_some()
            }
            Change::Remove(id) => {
                if self.get(*id).is_none() || self.ids(true) == [id.0] {
                    return false;
                }
                self.members.retain(|member| member.id != *id);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_never_given_twice_and_a_voter_stays() {
        let mut group = Membership::with_first_member(7, "a", "10.0.0.1:6444");
        let member =
            |id, name: &str| Member { id: MemberId(id), name: name.into(), address: String::new(), voter: false };
        assert!(!group.apply(&Change::Remove(MemberId(1))), "the last voter");
        assert!(!group.apply(&Change::Add(member(2, "a"))), "a name that is taken");
        assert!(!group.apply(&Change::Add(member(3, "b"))), "an id that is not next");
        assert!(group.apply(&Change::Add(member(2, "b"))));
        assert!(!group.apply(&Change::Remove(MemberId(1))), "a learner does not vote");
        assert!(group.apply(&Change::Promote(MemberId(2))) && !group.apply(&Change::Promote(MemberId(2))));
        assert!(group.apply(&Change::Remove(MemberId(1))) && group.was_removed(MemberId(1)));
        assert!(!group.apply(&Change::Add(member(1, "a"))) && !group.apply(&Change::Add(member(2, "a"))));
        assert!(group.apply(&Change::Add(member(3, "a"))));
        assert!(!group.was_removed(MemberId(4)) && !group.is_only_member(MemberId(2)));
    }
}
