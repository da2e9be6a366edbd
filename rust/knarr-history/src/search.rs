//! Finds changes, newest first. The index names the blocks to read, so the cost grows with the size of the result.

use knarr_base::{Revision, WallTime};
use knarr_value::{LabelSelector, stored};

use crate::change::{ObjectKey, RecordedChange, Version};
use crate::error::Error;
use crate::index::{Term, partition_point};
use crate::secrets::decrypt_change;
use crate::segment::Blocks;
use crate::view::View;

/// A page ends when it reaches either limit: the bytes of its objects, or the number of blocks read. Reaching a limit
/// takes about a fifth of a second.
const PAGE_BYTES_MAX: usize = 8 << 20;
const PAGE_BLOCKS_MAX: usize = 1_500;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Include {
    #[default]
    Edits,
    Lasting,
    All,
}

/// What to find. Empty texts match everything.
#[derive(Clone, Debug, Default)]
pub struct Search<'a> {
    pub group: &'a str,
    pub plural: &'a str,
    /// An empty string selects cluster-scoped objects. If `plural` is empty, the Namespace object itself matches too.
    pub namespace: Option<&'a str>,
    pub name: &'a str,
    pub entry: Option<u64>,
    pub user: &'a str,
    /// This selector must match the object before or after the change.
    pub labels: LabelSelector,
    pub include: Include,
    pub after: Revision,
    pub before: Option<Revision>,
    pub since: Option<WallTime>,
    pub until: Option<WallTime>,
    pub limit: usize,
}

#[derive(Debug, Default)]
pub struct Page {
    /// The changes that were found, with Secrets decrypted.
    pub changes: Vec<RecordedChange>,
    /// The value to pass as `before` to get the next page.
    pub next: Option<Revision>,
    bytes: usize,
    /// The number of blocks that were read.
    pub blocks: usize,
}

impl Search<'_> {
    /// The index terms to look up, the most selective first.
    fn terms(&self) -> Vec<Term> {
        let namespace = self.namespace.unwrap_or_default();
        let object = ObjectKey { group: self.group, plural: self.plural, namespace, name: self.name };
        let is_one_object = !self.plural.is_empty() && !self.name.is_empty() && self.namespace.is_some();
        let mut terms = Vec::from_iter(self.entry.map(Term::entry));
        if is_one_object {
            terms.push(Term::object(object.encode().as_bytes()));
        } else {
            terms.extend(self.namespace.map(Term::namespace));
            terms.extend((!self.plural.is_empty()).then(|| Term::resource(&object)));
        }
        match self.include {
            Include::Edits => terms.push(Term::EDIT),
            Include::Lasting => terms.push(Term::LASTING),
            Include::All => {}
        }
        terms
    }

    /// Checks all criteria except the labels, because a Secret's labels can be read only after decryption.
    fn matches(&self, change: &RecordedChange) -> bool {
        let is_included = match self.include {
            Include::Edits => change.is_edit,
            Include::Lasting => change.is_lasting,
            Include::All => true,
        };
        let object = change.object();
        let is_in = |wanted| object.namespace == wanted || (self.plural.is_empty() && change.shown_in() == wanted);
        is_included
            && (self.name.is_empty() || object.name == self.name)
            && (self.plural.is_empty() || (object.group, object.plural) == (self.group, self.plural))
            && self.namespace.is_none_or(is_in)
            && self.since.is_none_or(|since| change.time >= since)
            && self.until.is_none_or(|until| change.time <= until)
            && self.entry.is_none_or(|entry| change.author().entry == entry)
            && (self.user.is_empty() || change.author().user == self.user)
    }

    fn matches_labels(&self, change: &RecordedChange) -> bool {
        let matches = |version: &Version| stored::decode(&version.value).is_ok_and(|it| self.labels.matches(&it));
        self.labels.is_everything() || change.before.iter().chain(&change.after).any(matches)
    }
}

impl View {
    pub fn search(&self, search: &Search<'_>) -> Page {
        let mut page = Page::default();
        // Convert `since` and `until` to revisions, so that no block outside that range is read.
        let before_since = search.since.and_then(|since| self.revision_at(WallTime(since.0.saturating_sub(1))));
        let after = search.after.max(before_since.unwrap_or_default());
        let at_until = search.until.and_then(|until| self.revision_at(until));
        let last_wanted = search.before.map(|before| Revision(before.0.saturating_sub(1)));
        let upto = last_wanted.into_iter().chain(at_until).min().unwrap_or(Revision(u64::MAX));
        let terms = search.terms();
        for segment in self.segments.iter().rev().filter(|segment| segment.overlaps(after, upto)) {
            segment.read(&terms, |blocks| {
                let mut count = blocks.count();
                if segment.end.revision > upto {
                    count = partition_point(count, |position| Ok(blocks.get(position)?.changes[0].revision <= upto))?;
                }
                self.search_blocks((blocks, count), search, (after, upto), &mut page)
            });
            if page.next.is_some() {
                break;
            }
        }
        page
    }

    /// Searches the first `count` blocks backwards, until the page is full.
    fn search_blocks(
        &self,
        (blocks, count): (&Blocks, usize),
        search: &Search<'_>,
        (after, upto): (Revision, Revision),
        page: &mut Page,
    ) -> Result<(), Error> {
        for position in (0..count).rev() {
            let changes = blocks.get(position)?.changes;
            let oldest = changes[0].revision;
            for mut change in changes.into_iter().rev().filter(|change| change.revision <= upto) {
                if change.revision <= after {
                    return Ok(());
                }
                if !search.matches(&change) || self.erasures.applies_to(&change) {
                    continue;
                }
                decrypt_change(&mut change, &*self.parts.host);
                if !search.matches_labels(&change) {
                    continue;
                }
                let is_full = page.changes.len() >= search.limit || page.bytes >= PAGE_BYTES_MAX;
                if let Some(last) = page.changes.last().filter(|last| is_full && last.revision != change.revision) {
                    page.next = Some(last.revision);
                    return Ok(());
                }
                page.bytes += change.value_bytes();
                page.changes.push(change.with_copied_bytes());
            }
            page.blocks += 1;
            if page.blocks >= PAGE_BLOCKS_MAX {
                page.next = Some(oldest);
                return Ok(());
            }
        }
        Ok(())
    }
}
