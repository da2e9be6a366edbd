//! The conversion of custom objects by a webhook.
//!
//! If a CRD names a webhook, only the webhook can convert between versions, so it is called after reads and before
//! writes. `Machinery::to_request_version` returns records as if they had been written in the request's version. Later
//! steps (selectors, tables, encodings, watch frames) need not know about the webhook.
//!
//! A list converts its objects in batches. Results are cached by the stored bytes, because a conversion depends on
//! nothing else. Concurrent requests for one object share a call. Nothing here blocks a thread, because the webhook may
//! call this server before it responds.

mod cache;
mod changes;
mod owners;
mod requests;
mod review;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Shared;
use hashbrown::HashMap;
use knarr_admission::{Kind, Target};
use knarr_base::limits::CONVERSION_CACHE_BYTES_MAX;
use knarr_base::{BoxFuture, Revision, Rng};
use knarr_schema::{CompiledKind, CustomKind, metadata};
use knarr_store::Record;
use knarr_value::{Value, stored};
use parking_lot::Mutex;

use crate::cache::encoded::{EncodingCache, Key};
use crate::encode::object::{self, with_type_meta};
use crate::hooks::Webhooks;
use crate::registry::KindEntry;
use crate::request::{Accept, Form};
use crate::status::Status;
pub(crate) use changes::WatchConverter;
use review::Review;

/// The timeout for a whole batch. Kubernetes uses the same value, but sends one object per call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The largest batch. Webhooks are expected to need about 4 ms for an object.
const OBJECTS_MAX: usize = 500;
const BATCH_BYTES_MAX: usize = 4 << 20;

/// The converted records, in the order of the batch.
type BatchResult = Arc<Result<Vec<Bytes>, Status>>;

/// An in-flight batch, and the position of one object in it.
#[derive(Clone)]
struct PendingConversion {
    answer: Shared<BoxFuture<BatchResult>>,
    index: usize,
    /// Whether this object is alone in its batch, and so must be the cause of any error.
    alone: bool,
}

/// Calls conversion webhooks and caches their results. Watches hold a reference to this struct.
pub(crate) struct Conversions {
    webhooks: Arc<OnceLock<Arc<dyn Webhooks>>>,
    rng: Arc<Mutex<Box<dyn Rng>>>,
    known: EncodingCache,
    running: Mutex<HashMap<Key, PendingConversion>>,
}

/// Unregisters a batch when its task ends or is cancelled, so that no other request joins it.
struct BatchGuard {
    conversions: Arc<Conversions>,
    keys: Vec<Key>,
}

impl Drop for BatchGuard {
    fn drop(&mut self) {
        let mut running = self.conversions.running.lock();
        for key in &self.keys {
            running.remove(key);
        }
    }
}

/// A record and its positions in the input. A record can occur twice: as the new state of one change, and as the old
/// state of the next change.
type IndexedRecord = (Vec<usize>, Bytes);

impl Conversions {
    pub fn new(webhooks: Arc<OnceLock<Arc<dyn Webhooks>>>, rng: Arc<Mutex<Box<dyn Rng>>>) -> Arc<Self> {
        let known = EncodingCache::new(CONVERSION_CACHE_BYTES_MAX);
        Arc::new(Self { webhooks, rng, known, running: Mutex::default() })
    }

    /// Converts records to the version of `entry`, reusing cached results and in-flight batches.
    async fn convert_records(
        self: &Arc<Self>,
        entry: &Arc<KindEntry>,
        mut records: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, Status> {
        let Some(custom) = entry.custom_kind_with_webhook() else { return Ok(records) };
        let (mut joined, mut missing) = (Vec::new(), Vec::<IndexedRecord>::new());
        let mut positions = HashMap::new();
        for (index, record) in records.iter_mut().enumerate() {
            if custom.conversion_source(object::decode_header(record)?.version()).is_none() {
                continue;
            }
            match self.known.find(&cache_key(entry, record)) {
                Some(known) => *record = known,
                None => {
                    let at = *positions.entry(record.clone()).or_insert(missing.len());
                    if at == missing.len() {
                        missing.push((Vec::new(), record.clone()));
                    }
                    missing[at].0.push(index);
                }
            }
        }
        if missing.is_empty() {
            return Ok(records);
        }
        let mut started = Vec::new();
        {
            let mut running = self.running.lock();
            let mut fresh = Vec::new();
            for indexed in missing {
                match running.get(&cache_key(entry, &indexed.1)) {
                    Some(other) => joined.push((indexed, other.clone())),
                    None => fresh.push(indexed),
                }
            }
            for batch in split_into_batches(fresh) {
                started.push(self.start_batch(entry, batch, &mut running));
            }
        }
        for (batch, answer, guard) in started {
            self.store_batch_result(entry, batch, &answer.await, &mut records)?;
            drop(guard);
        }
        let mut retries = Vec::new();
        for (indexed, running) in joined {
            match &*running.answer.await {
                Ok(converted) => write_to_positions(&mut records, &indexed, &converted[running.index]),
                Err(status) if running.alone => return Err(status.clone()),
                // Retry separately, because another object of the batch may have caused the error.
                Err(_) => retries.push(indexed),
            }
        }
        for batch in split_into_batches(retries) {
            let answer = self.convert_batch(entry, &batch).await;
            self.store_batch_result(entry, batch, &answer, &mut records)?;
        }
        Ok(records)
    }

    /// Converts records for a request. If the webhook fails, a metadata-only request gets the unconverted records, so
    /// that a broken webhook cannot stall the garbage collector.
    async fn convert_for_request(
        self: &Arc<Self>,
        accept: Accept,
        entry: &Arc<KindEntry>,
        records: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, Status> {
        if !matches!(accept.form, Form::PartialObjectMetadata { .. }) {
            return self.convert_records(entry, records).await;
        }
        let shown = self.convert_records(entry, records.clone()).await;
        Ok(shown.unwrap_or(records))
    }

    /// Registers a batch that other requests can join. The webhook is called when the batch is first awaited.
    fn start_batch(
        self: &Arc<Self>,
        entry: &Arc<KindEntry>,
        batch: Vec<IndexedRecord>,
        running: &mut HashMap<Key, PendingConversion>,
    ) -> (Vec<IndexedRecord>, Shared<BoxFuture<BatchResult>>, BatchGuard) {
        let answer = self.convert_batch(entry, &batch).shared();
        let keys: Vec<Key> = batch.iter().map(|(_, record)| cache_key(entry, record)).collect();
        for (index, key) in keys.iter().enumerate() {
            let one = PendingConversion { answer: answer.clone(), index, alone: batch.len() == 1 };
            running.insert(key.clone(), one);
        }
        (batch, answer, BatchGuard { conversions: Arc::clone(self), keys })
    }

    fn convert_batch(self: &Arc<Self>, entry: &Arc<KindEntry>, batch: &[IndexedRecord]) -> BoxFuture<BatchResult> {
        let (conversions, entry) = (Arc::clone(self), Arc::clone(entry));
        let records: Vec<Bytes> = batch.iter().map(|(_, record)| record.clone()).collect();
        Box::pin(async move { Arc::new(conversions.convert_uncached(&entry, &records).await) })
    }

    fn store_batch_result(
        &self,
        entry: &KindEntry,
        batch: Vec<IndexedRecord>,
        answer: &BatchResult,
        records: &mut [Bytes],
    ) -> Result<(), Status> {
        let converted = answer.as_ref().as_ref().map_err(Status::clone)?;
        for (indexed, converted) in batch.into_iter().zip(converted) {
            // Copy the record, so that the cache does not keep a larger shared buffer alive.
            let record = Bytes::copy_from_slice(&indexed.1);
            self.known.put(cache_key(entry, &record), converted.clone());
            write_to_positions(records, &indexed, converted);
        }
        Ok(())
    }

    /// Converts records to the version of `entry`.
    async fn convert_uncached(&self, entry: &KindEntry, records: &[Bytes]) -> Result<Vec<Bytes>, Status> {
        let (compiled, Some(custom)) = (&entry.compiled, entry.custom_kind_with_webhook()) else {
            return Ok(records.to_vec());
        };
        let objects =
            records.iter().map(|record| decode_stored(entry, record, Revision(0))).collect::<Result<_, _>>()?;
        let converted = self.convert(compiled, custom, &compiled.version, objects).await?;
        let encode = |object| {
            let object = custom.prune_converted(&compiled.version, object);
            Bytes::from(stored::from_value(custom.own_schema_tag(), &object, &entry.selectable_fields(&object)))
        };
        Ok(converted.into_iter().map(encode).collect())
    }

    /// Calls the webhook to convert objects to version `to`. The objects have apiVersion and kind. They have no
    /// resourceVersion, because the result does not depend on that field.
    async fn convert(
        &self,
        compiled: &CompiledKind,
        custom: &CustomKind,
        to: &str,
        objects: Vec<Value>,
    ) -> Result<Vec<Value>, Status> {
        let Some(webhook) = custom.webhook() else { return Ok(objects) };
        let version = |object: &Value| object.str_at(&["apiVersion"]).rsplit('/').next().unwrap_or("").to_owned();
        if let Some(object) = objects.iter().find(|object| !custom.has_version(&version(object))) {
            let found = object.str_at(&["apiVersion"]);
            let why = format!("request to convert CR from an invalid group/version: {found}");
            return Err(Status::internal_without_reason(why));
        }
        let uid = metadata::random_uuid(|| self.rng.lock().next_u64());
        let wanted = kind_of(compiled, to).api_version();
        let review = Review::new(webhook, &uid, &wanted, &objects).map_err(Status::internal_without_reason)?;
        let mut target = Target::new(webhook.get("clientConfig").unwrap_or(&Value::Null));
        if target.ca.trim_ascii().is_empty() {
            target.ca.clear();
        }
        let answer = match self.webhooks.get() {
            Some(webhooks) => webhooks.post(Arc::new(target), review.encode_request().into(), TIMEOUT).await,
            None => Err("this server calls no webhooks".to_owned()),
        };
        let answer =
            answer.map_err(|why| Status::internal_without_reason(review.format_error(&format!("failed: {why}"))))?;
        let mut converted = review.parse_response(&answer).map_err(Status::internal_without_reason)?;
        converted.iter_mut().for_each(metadata::canonicalize);
        Ok(converted)
    }
}

/// Decodes a record in the version that it was written in, with apiVersion and kind. If `revision` is 0, the object
/// gets no resourceVersion.
fn decode_stored(entry: &KindEntry, record: &Bytes, revision: Revision) -> Result<Value, Status> {
    let (compiled, record) = (&entry.compiled, object::decode_header(record)?);
    let mut fields = object::decode_fields(&record, revision)?;
    let Some(custom) = entry.custom_kind_with_webhook() else {
        return Ok(with_type_meta(&kind_of(compiled, &compiled.version), &fields));
    };
    if let Value::Map(fields) = &mut fields {
        *fields = custom.read_in_written_version(record.version(), std::mem::take(fields));
    }
    if revision.0 == 0 {
        fields.remove_path(&["metadata", "resourceVersion"]);
    }
    let version = custom.conversion_source(record.version()).unwrap_or(&compiled.version);
    Ok(with_type_meta(&kind_of(compiled, version), &fields))
}

fn kind_of(compiled: &CompiledKind, version: &str) -> Kind {
    Kind { group: compiled.group.clone(), version: version.into(), kind: compiled.kind.clone() }
}

fn cache_key(entry: &KindEntry, record: &Bytes) -> Key {
    (entry.serial, Revision(0), record.clone())
}

fn write_to_positions(records: &mut [Bytes], (positions, _): &IndexedRecord, converted: &Bytes) {
    positions.iter().for_each(|position| records[*position] = converted.clone());
}

/// Splits the records into batches that a webhook can convert in time.
fn split_into_batches(records: Vec<IndexedRecord>) -> Vec<Vec<IndexedRecord>> {
    let mut batches: Vec<Vec<IndexedRecord>> = Vec::new();
    let mut bytes = 0;
    for record in records {
        bytes += record.1.len();
        match batches.last_mut().filter(|batch| batch.len() < OBJECTS_MAX && bytes <= BATCH_BYTES_MAX) {
            Some(batch) => batch.push(record),
            None => {
                bytes = record.1.len();
                batches.push(vec![record]);
            }
        }
    }
    batches
}

fn with_value(record: &Arc<Record>, value: Bytes) -> Arc<Record> {
    if record.value.as_ptr() == value.as_ptr() {
        return Arc::clone(record);
    }
    Arc::new(Record { value, ..Record::clone(record) })
}
