//! An acknowledged write happens exactly once, at the revision that its writer was told. A refused write never happens,
//! and no write happens twice.
//!
//! Source: Raft, section 8, Client interaction; docs/maintainers/invariants.md, 1.

use std::collections::{BTreeMap, BTreeSet};

use knarr_base::Revision;

use super::Verdict;

/// The outcomes of all writes, by write id.
#[derive(Debug, Default)]
pub struct WriteOutcomes {
    happened: BTreeMap<u64, Revision>,
    acknowledged: BTreeMap<u64, Option<Revision>>,
    refused: BTreeSet<u64>,
}

impl WriteOutcomes {
    /// Records that a write was applied at `revision`. Fails if it was applied or refused before.
    pub fn record_applied(&mut self, write: u64, revision: Revision) -> Verdict {
        if let Some(before) = self.happened.insert(write, revision) {
            return Err(format!("write {write} happened twice, at revisions {before} and {revision}"));
        }
        if self.refused.contains(&write) {
            return Err(format!("write {write} was refused and happened at revision {revision}"));
        }
        Ok(())
    }

    /// Records that a write was acknowledged, and at which revision.
    pub fn record_acknowledged(&mut self, write: u64, revision: Option<Revision>) {
        self.acknowledged.insert(write, revision);
    }

    /// Records that a write was refused. Fails if it was applied.
    pub fn record_refused(&mut self, write: u64) -> Verdict {
        self.refused.insert(write);
        match self.happened.get(&write) {
            Some(revision) => Err(format!("write {write} happened at revision {revision} and was refused")),
            None => Ok(()),
        }
    }

    /// Checks that the history contains everything that was acknowledged.
    pub fn check(&self) -> Verdict {
        for (write, reported) in &self.acknowledged {
            let found = self.happened.get(write).copied();
            if found.is_none() || reported.is_some() && *reported != found {
                return Err(format!(
                    "write {write} was acknowledged at revision {reported:?}, history has it at {found:?}"
                ));
            }
        }
        Ok(())
    }

    /// The number of acknowledged writes so far.
    #[must_use]
    pub fn acknowledged_count(&self) -> u64 {
        self.acknowledged.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_fail() {
        let mut outcomes = WriteOutcomes::default();
        assert!(outcomes.record_applied(1, Revision(2)).is_ok());
        outcomes.record_acknowledged(1, Some(Revision(2)));
        assert!(outcomes.check().is_ok());
        assert!(outcomes.record_applied(1, Revision(3)).is_err(), "twice");
        assert!(outcomes.check().is_err(), "another revision than was told");
        assert!(outcomes.record_refused(1).is_err());
        assert!(outcomes.record_refused(2).is_ok());
        assert!(outcomes.record_applied(2, Revision(4)).is_err());
        let mut lost = WriteOutcomes::default();
        lost.record_acknowledged(3, None);
        assert!(lost.check().is_err());
    }
}
