//! A watcher receives every revision once, complete and in order, no matter which members it connects to.
//!
//! Source: etcd, "Watch API guarantees"; docs/maintainers/invariants.md, 2.

use knarr_base::Revision;
use knarr_store::Change;

use super::Verdict;
use crate::model::Model;

/// Checks that a watcher receives the expected revision `next`, with the same changes as the model.
pub fn check(model: &Model, next: Revision, revision: Revision, changes: &[Change]) -> Verdict {
    if revision != next {
        return Err(format!("a watcher waits for revision {next} and hears of {revision}"));
    }
    check_same_changes(model, revision, changes)
}

/// Checks that all members report the same changes for a revision.
pub fn check_same_changes(model: &Model, revision: Revision, changes: &[Change]) -> Verdict {
    let reported = changes.iter().map(|change| (&change.key, change.record.as_ref().map(|record| &record.value)));
    let known = model.changes(revision).iter().map(|(key, value)| (key, value.as_ref()));
    if reported.eq(known) { Ok(()) } else { Err(format!("members tell different changes of revision {revision}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn can_fail() {
        let mut model = Model::default();
        model.propose(vec![("a".into(), None)]);
        let change =
            |key: &'static str| Change { revision: Revision(2), key: key.into(), record: None, previous: None };
        assert!(check(&model, Revision(2), Revision(2), &[change("a")]).is_ok());
        assert!(check(&model, Revision(2), Revision(2), &[change("b")]).is_err());
        assert!(check(&model, Revision(2), Revision(2), &[]).is_err(), "half of a revision");
        assert!(check(&model, Revision(1), Revision(2), &[change("a")]).is_err(), "a gap");
        assert!(check(&model, Revision(3), Revision(2), &[change("a")]).is_err(), "once more");
    }
}
