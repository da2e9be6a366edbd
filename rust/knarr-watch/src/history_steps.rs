//! Divides a read of the store's history into steps. This bounds memory, because reading a record may copy it.

use knarr_base::Revision;

/// The number of revisions whose objects are in memory at once.
pub(crate) const REVISIONS_PER_STEP: u64 = 1024;

/// Consecutive ranges that cover the revisions from `from` to `to`. All ends are included.
pub(crate) fn history_steps(from: Revision, to: Revision) -> impl DoubleEndedIterator<Item = (Revision, Revision)> {
    let count = (to.0 + 1).saturating_sub(from.0).div_ceil(REVISIONS_PER_STEP);
    (0..count).map(move |step| {
        let first = from.0 + step * REVISIONS_PER_STEP;
        (Revision(first), to.min(Revision(first + REVISIONS_PER_STEP - 1)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_cover_each_revision_once() {
        for (from, to) in [(5, 3), (5, 4), (5, 5), (1, 1024), (1, 1025), (7, 5000)] {
            let covered = history_steps(Revision(from), Revision(to)).flat_map(|(first, last)| first.0..=last.0);
            assert!(covered.eq(from..=to), "{from} to {to}");
        }
    }
}
