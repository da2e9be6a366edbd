//! Copies of a cluster's objects. This module answers reads from the records of a past revision, and fills a store with
//! objects that were listed in another cluster.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Clock, Instant, Revision, SeededRng, WallTime};
use knarr_store::{KeySpace, MemoryStore, Op, Record, Store, Txn};
use knarr_value::Value;
use knarr_watch::{Hub, Limits};

use crate::hooks::NoHooks;
use crate::machinery::{Dependencies, Machinery};
use crate::registry::KindEntry;
use crate::request::{Request, Response, Verb};
use crate::status::Status;
use crate::write::allocate::allocation_key;
use crate::write::commit::join_all;
use crate::write::meta;

/// How many objects are loaded with one sync.
const LOAD_BATCH_OBJECTS: usize = 256;

struct StoppedClock(WallTime);

impl Clock for StoppedClock {
    fn now(&self) -> Instant {
        Instant(0)
    }

    fn wall(&self) -> WallTime {
        self.0
    }
}

impl Machinery {
    /// Answers a get or a list as if the store had only `records`, at this revision and time.
    pub async fn read_from(
        &self,
        records: Vec<(Bytes, Record)>,
        revision: Revision,
        time: WallTime,
        request: Request,
    ) -> Response {
        assert!(matches!(request.verb, Verb::Get | Verb::List), "the past is only read");
        let store = MemoryStore::new();
        store.machine().load(KeySpace::Cluster, records);
        store.machine().finish_load(revision);
        let clock: Arc<dyn Clock> = Arc::new(StoppedClock(time));
        let copy = Machinery::new(Dependencies {
            store: store.clone(),
            hub: Arc::new(Hub::new(store.clone(), Arc::clone(&clock), Limits::default())),
            clock,
            rng: Box::new(SeededRng::new(self.random())),
            hooks: Arc::new(NoHooks),
            types: Arc::clone(&self.types),
        });
        if let Some(webhooks) = self.webhooks.get() {
            copy.set_webhooks(Arc::clone(webhooks)); // The webhooks convert custom objects.
        }
        let registry = self.registry();
        let versions = registry.iter().filter(|entry| entry.prefix == request.kind.prefix);
        copy.add_shared_kinds(versions.map(|entry| Arc::clone(&entry.compiled)).collect());
        store.machine().unsubscribe_all();
        let wanted = &request.kind.compiled;
        let kind = copy.registry().find(&wanted.group, &wanted.version, &wanted.plural).cloned();
        let kind = kind.unwrap_or_else(|| Arc::clone(&request.kind));
        copy.handle(Request { kind, ..request }).await
    }

    /// Stores objects as they are, with their uids and status, and reserves the addresses and ports that they hold.
    /// Nothing is admitted or validated.
    pub async fn load(&self, entry: &KindEntry, objects: Vec<Value>) -> Result<(), Status> {
        let mut objects = objects.into_iter().peekable();
        while objects.peek().is_some() {
            let mut writes = Vec::with_capacity(LOAD_BATCH_OBJECTS);
            for object in objects.by_ref().take(LOAD_BATCH_OBJECTS) {
                writes.push(self.store.txn(self.loading_txn(entry, object).await?));
            }
            for outcome in join_all(writes).await {
                outcome.map_err(|error| self.store_error_status(&error))?;
            }
        }
        Ok(())
    }

    async fn loading_txn(&self, entry: &KindEntry, object: Value) -> Result<Txn, Status> {
        let mut object = entry.compiled.decode(object).map_err(|error| Status::bad_request(error.to_string()))?.value;
        entry.compiled.apply_defaults(&mut object);
        meta::canonicalize(&mut object);
        let namespace = meta::text(&object, "namespace");
        let name = meta::name(&object);
        if name.is_empty() || namespace.is_empty() == entry.compiled.namespaced {
            return Err(Status::bad_request("an object lacks its name, or its namespace does not fit its kind"));
        }
        let value = self.to_stored(entry, &object).await?;
        let mut then = vec![Op::Put { key: entry.key(namespace, name), value, lease: 0 }];
        let held = entry.compiled.behavior().map(|behavior| behavior.release(self, &object).release);
        for claim in held.unwrap_or_default() {
            then.push(Op::Put { key: allocation_key(&claim), value: format!("{namespace}/{name}").into(), lease: 0 });
        }
        Ok(Txn { space: KeySpace::Cluster, compare: Vec::new(), then, otherwise: Vec::new() })
    }
}
