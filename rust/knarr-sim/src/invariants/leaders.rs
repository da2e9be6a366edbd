//! At most one member leads in a term.
//!
//! Source: Raft (Ongaro and Ousterhout 2014), figure 3, Election Safety.

use std::collections::BTreeMap;

use knarr_base::{MemberId, Term};

use super::Verdict;

/// The observed leader of each term.
#[derive(Debug, Default)]
pub struct LeadersByTerm(BTreeMap<Term, MemberId>);

impl LeadersByTerm {
    /// Records that `member` leads in `term`, and checks that no other member did.
    pub fn check(&mut self, term: Term, member: MemberId) -> Verdict {
        let known = *self.0.entry(term).or_insert(member);
        if known == member { Ok(()) } else { Err(format!("members {known} and {member} both lead in term {term}")) }
    }

    /// The number of terms that had a leader.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_fail() {
        let mut leaders = LeadersByTerm::default();
        assert!(leaders.check(Term(1), MemberId(1)).is_ok());
        assert!(leaders.check(Term(2), MemberId(2)).is_ok());
        assert!(leaders.check(Term(1), MemberId(1)).is_ok());
        assert!(leaders.check(Term(1), MemberId(2)).is_err());
    }
}
