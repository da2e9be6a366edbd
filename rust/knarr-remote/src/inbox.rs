//! The newest change of each object, until the scheduler takes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use knarr_value::{Str, Value, json};
use knarr_view::{EVENT_BYTES_MAX, Error, Page, Receiver};
use parking_lot::{Condvar, Mutex};

/// (index in `WATCHED_KINDS`, namespace, name). Pods sort last, because they depend on the other kinds.
type Key = (usize, Str, Str);
type PendingChanges = BTreeMap<Key, Option<Value>>;

#[derive(Default)]
struct State {
    /// The newest state of each changed object; None if it was deleted.
    pending: PendingChanges,
    /// The number of kinds whose first list is complete.
    listed: usize,
    woken: bool,
    stopped: bool,
}

#[derive(Default)]
pub struct ChangeInbox {
    state: Mutex<State>,
    changed: Condvar,
}

impl ChangeInbox {
    /// Forgets all changes, because everything is listed again.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        state.pending.clear();
        state.listed = 0;
    }

    pub fn wake(&self) {
        self.state.lock().woken = true;
        self.changed.notify_all();
    }

    pub fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_all();
    }

    pub fn is_stopped(&self) -> bool {
        self.state.lock().stopped
    }

    /// Waits until `kinds` kinds have completed their first list.
    pub fn await_lists(&self, kinds: usize) {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.listed < kinds && !state.stopped);
    }

    /// The changes since the last call. Waits for up to `limit` if there are none.
    pub fn take(&self, limit: Duration) -> PendingChanges {
        let mut state = self.state.lock();
        let idle = |state: &mut State| state.pending.is_empty() && !state.woken && !state.stopped;
        self.changed.wait_while_for(&mut state, idle, limit);
        state.woken = false;
        std::mem::take(&mut state.pending)
    }

    fn put(&self, changes: impl IntoIterator<Item = (Key, Option<Value>)>) {
        self.state.lock().pending.extend(changes);
        self.changed.notify_all();
    }
}

/// Reads the lists and watches of one kind.
pub struct KindReceiver {
    kind: usize,
    inbox: Arc<ChangeInbox>,
    known: Mutex<ListState>,
}

#[derive(Default)]
struct ListState {
    objects: BTreeSet<Key>,
    /// The objects of the list that is being read.
    listing: BTreeSet<Key>,
    /// Whether the first list has completed.
    synced: bool,
    /// The beginning of an event that is not complete yet.
    rest: Vec<u8>,
}

impl KindReceiver {
    pub fn new(kind: usize, inbox: Arc<ChangeInbox>) -> Self {
        KindReceiver { kind, inbox, known: Mutex::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.known.lock().objects.is_empty()
    }

    /// Makes `await_lists` wait for the next list of this kind.
    pub fn expect_list(&self) {
        if std::mem::take(&mut self.known.lock().synced) {
            self.inbox.state.lock().listed -= 1;
        }
    }

    fn key(&self, object: &Value) -> Key {
        let text = |field: &str| Str::from(object.str_at(&["metadata", field]));
        (self.kind, text("namespace"), text("name"))
    }

    /// Processes one event. Returns its revision.
    fn handle_event(&self, known: &mut ListState, line: &[u8]) -> Result<u64, Error> {
        let mut event = parse(line)?;
        let object = event.remove_path(&["object"]).unwrap_or(Value::Null);
        let revision = object.str_at(&["metadata", "resourceVersion"]).parse().unwrap_or(0);
        let key = self.key(&object);
        match event.str_at(&["type"]) {
            "ERROR" => return Err(Error::Status(String::from_utf8_lossy(&json::to_vec(&object)).into())),
            "ADDED" | "MODIFIED" => {
                known.objects.insert(key.clone());
                self.inbox.put([(key, Some(object))]);
            }
            "DELETED" => {
                known.objects.remove(&key);
                self.inbox.put([(key, None)]);
            }
            _ => {} // a bookmark
        }
        Ok(revision)
    }
}

fn parse(text: &[u8]) -> Result<Value, Error> {
    json::from_slice(text).map_err(|_| Error::Json { offset: 0, why: "the text is not JSON" })
}

impl Receiver for KindReceiver {
    fn begin_list(&self) {
        self.known.lock().listing.clear();
    }

    fn apply_page(&self, body: &[u8]) -> Result<Page, Error> {
        let mut list = parse(body)?;
        let text = |field: &str| list.str_at(&["metadata", field]).to_owned();
        let page = Page { resource_version: text("resourceVersion"), continue_token: text("continue") };
        let Some(Value::List(items)) = list.remove_path(&["items"]) else { return Ok(page) };
        let items: Vec<(Key, Option<Value>)> = items.into_iter().map(|item| (self.key(&item), Some(item))).collect();
        self.known.lock().listing.extend(items.iter().map(|(key, _)| key.clone()));
        self.inbox.put(items);
        Ok(page)
    }

    /// Reports the objects that are missing from the new list as deleted.
    fn finish_list(&self, _revision: &str) {
        let mut known = self.known.lock();
        let listed = std::mem::take(&mut known.listing);
        let before = std::mem::replace(&mut known.objects, listed);
        self.inbox.put(before.difference(&known.objects).map(|key| (key.clone(), None)));
        if !std::mem::replace(&mut known.synced, true) {
            self.inbox.state.lock().listed += 1;
            self.inbox.changed.notify_all();
        }
    }

    fn discard_partial_event(&self) {
        self.known.lock().rest.clear();
    }

    fn apply_chunk(&self, body: &[u8]) -> Result<u64, Error> {
        let mut known = self.known.lock();
        let known = &mut *known;
        let mut text = std::mem::take(&mut known.rest);
        text.extend_from_slice(body);
        let end = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        if text.len() - end > EVENT_BYTES_MAX {
            return Err(Error::Json { offset: text.len(), why: "a watch event has no end" });
        }
        known.rest = text.split_off(end);
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        lines.map(|line| self.handle_event(known, line)).try_fold(0, |newest, revision| Ok(revision?.max(newest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(pending: &PendingChanges) -> Vec<(&str, bool)> {
        pending.iter().map(|((.., name), object)| (name.as_str(), object.is_some())).collect()
    }

    #[test]
    fn a_list_and_its_watch_leave_the_newest_state_of_each_object() {
        let inbox = Arc::new(ChangeInbox::default());
        let listing = KindReceiver::new(0, inbox.clone());
        let item = |name: &str| format!(r#"{{"metadata":{{"name":"{name}","resourceVersion":"7"}}}}"#);
        let list = |names: &[&str]| {
            let items: Vec<String> = names.iter().map(|name| item(name)).collect();
            format!(r#"{{"metadata":{{"resourceVersion":"5"}},"items":[{}]}}"#, items.join(","))
        };
        listing.begin_list();
        assert_eq!(listing.apply_page(list(&["a", "b"]).as_bytes()).expect("a list").resource_version, "5");
        listing.finish_list("5");
        inbox.await_lists(1);
        assert_eq!(names(&inbox.take(Duration::ZERO)), [("a", true), ("b", true)]);

        let events = format!(
            "{{\"type\":\"ADDED\",\"object\":{}}}\n{{\"type\":\"DELETED\",\"object\":{}}}\n",
            item("c"),
            item("a")
        );
        let (one, two) = events.as_bytes().split_at(40);
        assert_eq!(listing.apply_chunk(one), Ok(0));
        assert_eq!(listing.apply_chunk(two), Ok(7));
        assert_eq!(names(&inbox.take(Duration::ZERO)), [("a", false), ("c", true)]);

        listing.begin_list();
        listing.apply_page(list(&["c"]).as_bytes()).expect("a list");
        listing.finish_list("9");
        assert_eq!(names(&inbox.take(Duration::ZERO)), [("b", false), ("c", true)], "b is no longer listed");

        let gone = b"{\"type\":\"ERROR\",\"object\":{\"code\":410}}\n";
        assert!(matches!(listing.apply_chunk(gone), Err(Error::Status(_))));
    }
}
