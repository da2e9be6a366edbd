//! A simple model of the expected state: the changes of every revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use knarr_base::Revision;

/// A change from a client's point of view: key and new value, None for a deletion.
pub type Effect = (Bytes, Option<Bytes>);

/// The changes of every revision, starting with revision 2.
#[derive(Clone, Debug, Default)]
pub struct Model {
    revisions: Vec<Vec<Effect>>,
    /// The last acknowledged revision.
    pub acknowledged: Revision,
}

impl Model {
    /// The last revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        Revision(self.revisions.len() as u64 + 1)
    }

    /// Adds a proposed transaction as the next revision, unless it has no changes.
    pub fn propose(&mut self, effects: Vec<Effect>) {
        if !effects.is_empty() {
            self.revisions.push(effects);
        }
    }

    /// Discards all revisions after `revision`.
    pub fn truncate(&mut self, revision: Revision) {
        self.revisions.truncate(revision.0.saturating_sub(1) as usize);
    }

    /// The changes of a revision.
    #[must_use]
    pub fn changes(&self, revision: Revision) -> &[Effect] {
        revision.0.checked_sub(2).and_then(|index| self.revisions.get(index as usize)).map_or(&[], Vec::as_slice)
    }

    /// The value of `key` at revision `at`; None if it did not exist.
    #[must_use]
    pub fn value_at(&self, key: &[u8], at: Revision) -> Option<&Bytes> {
        let until = self.revisions.get(..at.0.saturating_sub(1) as usize).unwrap_or(&self.revisions);
        let (_, value) = until.iter().rev().flatten().find(|(changed, _)| changed == key)?;
        value.as_ref()
    }

    /// All keys as of a revision.
    #[must_use]
    pub fn state_at(&self, revision: Revision) -> BTreeMap<Bytes, Bytes> {
        let mut state = BTreeMap::new();
        for (key, value) in self.revisions.iter().take(revision.0.saturating_sub(1) as usize).flatten() {
            match value {
                Some(value) => state.insert(key.clone(), value.clone()),
                None => state.remove(key),
            };
        }
        state
    }
}
