//! How a watcher finds the events that it has missed: in the ring, or else in the store's history.

use std::collections::VecDeque;
use std::sync::Arc;

use knarr_base::Revision;
use knarr_store::{Change, KeySpace, StoreError};
use knarr_value::Str;

use super::{Backlog, Watcher};
use crate::class::{DecodedChange, Key, Selection};
use crate::event::{Kind, RingEntry};
use crate::history_steps::history_steps;
use crate::hub::ResourceWatchState;
use crate::missed::MissedEvents;
use crate::replays::Replay;

/// A ring entry that may match a watcher class: the position, the entry, and the event kind if it is already known.
type Candidate = (u64, Arc<RingEntry>, Option<Kind>);

impl Watcher {
    /// Queues the events that the watcher has missed since revision `last`. If they are no longer available, returns
    /// the oldest available revision as the error.
    pub(super) fn resume(&mut self) -> Result<(), Revision> {
        let resource = Arc::clone(&self.resource);
        // Try only the ring at first. The store's history is read without the lock, because that may take long.
        let mut history: Option<MissedEvents> = None;
        let mut history_loaded = false;
        let mut reached = self.last;
        loop {
            let mut state = resource.state.lock();
            // Start one revision earlier if `last` may have been delivered only in part.
            let sent = if history.is_none() { self.last_count } else { 0 };
            let from = if sent > 0 { Revision(self.last.0.saturating_sub(1)) } else { reached };
            let (start, end, floor) = (state.ring.position_after(from), state.ring.end_position(), state.ring.floor());
            let candidates = start.map(|start| self.candidates(&mut state, start));
            let class = state.classes.get_mut(self.class);
            let (selection, narrow, shared) =
                (class.selection.clone(), class.selects_by_name_or_field(), class.is_shared());
            if let Some((start, candidates)) = start.zip(candidates) {
                let joined = class.end_position();
                class.advance(self.position, joined);
                self.position = joined;
                // Unlock before matching: selectors can be slow, and every write waits for this lock.
                drop(state);
                let events = self.match_candidates(candidates, &selection);
                let mut positions: VecDeque<_> = events.iter().map(|(position, _, kind)| (*position, *kind)).collect();
                if shared && !narrow && start < end {
                    let mut state = resource.state.lock();
                    state.classes.get_mut(self.class).matched.get_or_insert_default().add(start..end, &positions);
                }
                let of_last = events.iter().take_while(|(_, entry, _)| entry.revision == self.last).count();
                positions.drain(..of_last.min(sent as usize));
                self.backlog = match history {
                    Some(mut entries) => {
                        events.iter().for_each(|(_, entry, kind)| entries.push(entry, *kind));
                        (!entries.is_empty()).then(|| Box::new(Backlog::History(entries)))
                    }
                    None => (!positions.is_empty()).then(|| Box::new(Backlog::Ring(positions))),
                };
                return Ok(());
            }
            let indexed = state.classes.indexed();
            let required = state.classes.get_mut(self.class).required_field(&indexed);
            let required = required.map(|(field, value)| (Str::from(field), Str::from(value)));
            drop(state);
            if !narrow && history.is_none() && !std::mem::replace(&mut history_loaded, true) {
                resource.load_history(&self.shared, from);
                continue;
            }
            let (entries, newest) = self.read_history(&selection, required, floor)?;
            // Loop again, because the ring may have evicted more events during the read.
            history = Some(entries);
            reached = newest;
        }
    }

    /// Returns, in order, the ring entries from `start` onwards that may match this watcher's class.
    fn candidates(&self, state: &mut ResourceWatchState, start: u64) -> Vec<Candidate> {
        let ResourceWatchState { ring, classes, occurrences, .. } = state;
        let (indexed, prefix) = (classes.indexed(), self.resource.prefix.len());
        let class = classes.get_mut(self.class);
        let at = |position: u64, kind| Some((position, Arc::clone(ring.get(position)?), kind));
        if let Some((field, value)) = class.required_field(&indexed) {
            let positions = occurrences.since(ring, prefix, start, field, value);
            return positions.into_iter().filter_map(|position| at(position, None)).collect();
        }
        let namespace = class.selection.namespace.as_deref();
        let unknown = |range| {
            let is_in = |entry: &RingEntry| namespace.is_none_or(|it| it == Key::parse(&entry.key[prefix..]).namespace);
            let found = ring.range(range).filter(move |(_, entry)| is_in(entry));
            found.map(|(position, entry)| (position, Arc::clone(entry), None))
        };
        let Some(matched) = &class.matched else { return unknown(start..ring.end_position()).collect() };
        let (covered, known) = matched.since(start);
        let known = known.filter_map(|(position, kind)| at(*position, Some(*kind)));
        unknown(start..covered.start).chain(known).chain(unknown(covered.end..ring.end_position())).collect()
    }

    fn match_candidates(&self, candidates: Vec<Candidate>, selection: &Selection) -> Vec<(u64, Arc<RingEntry>, Kind)> {
        let prefix = self.resource.prefix.len();
        let effect =
            |entry: &RingEntry| DecodedChange::new(entry).event_kind_for(Key::parse(&entry.key[prefix..]), selection);
        let event = |(position, entry, known): Candidate| {
            let kind = known.or_else(|| effect(&entry))?;
            Some((position, entry, kind))
        };
        candidates.into_iter().filter_map(event).collect()
    }

    /// Reads this watcher's events after `last` from the store's history. Also returns the revision up to which the
    /// events are complete. If the watch selects by name or by an indexed field, `required` holds that field and its
    /// value. All other watches share a cached replay, which must extend at least to `floor`.
    fn read_history(
        &self,
        selection: &Selection,
        required: Option<(Str, Str)>,
        floor: Revision,
    ) -> Result<(MissedEvents, Revision), Revision> {
        let (store, prefix) = (&self.shared.store, &self.resource.prefix);
        // Read the hub's revision first, so that the history is complete up to that revision.
        let newest = self.shared.seen_revision();
        let from = Revision(self.last.0 + u64::from(self.last_count == 0));
        let extend = |mut replay: Replay, changes: Vec<Change>| {
            for change in changes {
                let entry = RingEntry::new(change, 0);
                let key = Key::parse(&entry.key[prefix.len()..]);
                let kind = DecodedChange::new(&entry).event_kind_for(key, selection);
                if let Some(kind) = kind {
                    replay.push(entry, kind);
                }
            }
            replay
        };
        let (now, compacted) = (self.shared.now_seconds(), store.compacted(KeySpace::Cluster));
        let replay = if let Some((field, value)) = required {
            let (index, required) = (&self.resource.history_index, (field.as_str(), value.as_str()));
            let changes = index.changes(&**store, prefix, required, from.0..newest.0 + 1, now);
            changes.transpose().ok_or(floor)?.map(|changes| Arc::new(extend(Replay::new(from, newest), changes)))
        } else if from > compacted {
            let read_step = |replay, step| Ok(extend(replay, store.history_of(KeySpace::Cluster, step, prefix)?));
            let read = || history_steps(from, newest).try_fold(Replay::new(from, newest), read_step);
            self.resource.replays.get(selection.cache_key(), (from, floor), now, read)
        } else {
            return Err(compacted);
        };
        let replay = match replay {
            Ok(replay) => replay,
            Err(StoreError::Compacted { .. }) => return Err(store.compacted(KeySpace::Cluster)),
            // A future revision has no history yet.
            Err(_) => return Ok((MissedEvents::default(), newest.max(self.last))),
        };
        let events = &replay.events[replay.events.partition_point(|event| event.revision < from)..];
        let of_last = events.iter().take_while(|event| event.revision == self.last).count();
        let sent = of_last.min(self.last_count as usize);
        Ok((events[sent..].into(), replay.to.max(self.last)))
    }
}
