//! Conversions for pure code, which cannot wait for a webhook.
//!
//! The pure code runs with a cache, which records each miss. The missing conversions are then fetched from the webhook,
//! and the code runs again. This repeats until there is no miss. If no webhook is involved, the code runs only once.

use std::sync::Arc;

use knarr_admission::{AuthorizationAttributes, Cluster, Kind, Resource, Verdict, resource_and_kind};
use knarr_base::User;
use knarr_store::Record;
use knarr_value::Value;
use parking_lot::Mutex;

use super::decode_stored;
use crate::admission_context::AdmissionContext;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::status::Status;

/// The maximum number of rounds in `with_conversions`. A round runs the pure code and fetches the missing conversions.
/// Most code needs one or two conversions, but a server-side apply converts to each version and back.
const ROUNDS_MAX: usize = 20;

/// The conversions that are done, and those that are still needed.
#[derive(Default)]
pub(crate) struct ConversionCache {
    known: Vec<(Value, Kind, Value)>,
    missing: Mutex<Vec<(Value, Kind)>>,
}

impl ConversionCache {
    /// Returns the cached conversion of an object that has apiVersion and kind. On a miss, records the request for the
    /// next run and returns the object unchanged.
    pub fn convert(&self, object: Value, to: &Kind) -> Value {
        if let Some((_, _, converted)) = self.known.iter().find(|(known, kind, _)| kind == to && *known == object) {
            return converted.clone();
        }
        let mut missing = self.missing.lock();
        if !missing.iter().any(|(known, kind)| kind == to && *known == object) {
            missing.push((object.clone(), to.clone()));
        }
        object
    }
}

impl Machinery {
    /// Runs pure code until it has all the conversions that it needs.
    pub(crate) async fn with_conversions<T: Send>(
        &self,
        run: impl Fn(&ConversionCache) -> T + Send + Sync,
    ) -> Result<T, Status> {
        let mut cache = ConversionCache::default();
        for _ in 0..ROUNDS_MAX {
            let result = run(&cache);
            let missing = std::mem::take(cache.missing.get_mut());
            if missing.is_empty() {
                return Ok(result);
            }
            drop(result);
            for (object, to) in missing {
                let converted = self.convert(&object, &to).await?;
                cache.known.push((object, to, converted));
            }
        }
        Err(Status::internal("too many conversions between versions"))
    }

    /// Runs admission code with read access to the cluster, including webhook conversions.
    pub(crate) async fn with_cluster<T: Send>(
        &self,
        run: impl Fn(&dyn Cluster) -> T + Send + Sync,
    ) -> Result<T, Status> {
        self.with_conversions(|cache| run(&ConvertingCluster { inner: AdmissionContext(self), cache })).await
    }
}

/// A [`Cluster`] that takes webhook conversions from a [`ConversionCache`].
struct ConvertingCluster<'a> {
    inner: AdmissionContext<'a>,
    cache: &'a ConversionCache,
}

impl ConvertingCluster<'_> {
    fn convert_record(&self, entry: &KindEntry, record: &Record) -> Option<Arc<Value>> {
        let written = decode_stored(entry, &record.value, record.mod_revision).ok()?;
        Some(Arc::new(self.cache.convert(written, &resource_and_kind(&entry.compiled).1)))
    }
}

impl Cluster for ConvertingCluster<'_> {
    fn authorize(&self, user: &User, access: &AuthorizationAttributes<'_>) -> Verdict {
        self.inner.authorize(user, access)
    }

    fn read(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        let registry = self.inner.0.registry();
        let entry = registry.find_storage_version(group, plural)?;
        if entry.custom_kind_with_webhook().is_none() {
            return self.inner.read(group, plural, namespace, name);
        }
        let record = self.inner.0.get_record(&entry.key(namespace, name)).ok()??;
        self.convert_record(entry, &record)
    }

    fn read_all(&self, group: &str, plural: &str, namespace: &str) -> Vec<Arc<Value>> {
        let registry = self.inner.0.registry();
        let Some(entry) =
            registry.find_storage_version(group, plural).filter(|entry| entry.custom_kind_with_webhook().is_some())
        else {
            return self.inner.read_all(group, plural, namespace);
        };
        let (records, _) = self.inner.0.read_records(entry, namespace).unwrap_or_default();
        records.iter().filter_map(|(_, record)| self.convert_record(entry, record)).collect()
    }

    fn resource_of(&self, kind: &Kind) -> Option<(Resource, bool)> {
        self.inner.resource_of(kind)
    }

    fn equivalents(&self, resource: &Resource, subresource: &str) -> Vec<(Resource, Kind)> {
        self.inner.equivalents(resource, subresource)
    }

    fn convert(&self, object: &Value, to: &Kind) -> Value {
        let registry = self.inner.0.registry();
        match registry
            .by_kind(&to.group, &to.version, &to.kind)
            .filter(|entry| entry.custom_kind_with_webhook().is_some())
        {
            Some(_) if object.str_at(&["apiVersion"]) != to.api_version() => self.cache.convert(object.clone(), to),
            Some(_) => object.clone(),
            None => self.inner.convert(object, to),
        }
    }
}
