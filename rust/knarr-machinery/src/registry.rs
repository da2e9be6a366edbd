//! The served kinds, as one immutable table. A request keeps the table (or entry) that it started with. Adding a kind
//! replaces the whole table atomically.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use hashbrown::HashMap;
use knarr_schema::ownership::Schema;
use knarr_schema::{CompiledKind, CustomKind};
use knarr_value::{Str, Value};
use knarr_watch::ResourceId;

use crate::status::Resource;
use crate::versions::ServedVersions;

/// The only field that is indexed for lists.
pub(crate) const INDEXED_FIELD: &str = "spec.nodeName";

/// A compiled kind, with everything needed to serve it.
#[derive(Debug)]
pub struct KindEntry {
    pub compiled: Arc<CompiledKind>,
    /// The hub's id for the kind's stored objects.
    pub resource: ResourceId,
    /// The API version, such as `v1` or `apps/v1`.
    pub api_version: Str,
    /// The key prefix of the stored objects: `<group or "core">/<plural>/`.
    pub prefix: Bytes,
    /// Unique for each added kind, so that a replaced kind does not share encoders with its successor.
    pub serial: u64,
    /// The JSON prefix of every object, such as `{"kind":"Pod","apiVersion":"v1",`.
    pub(crate) head: String,
    /// All versions whose objects are stored under the prefix.
    pub(crate) served_versions: Arc<ServedVersions>,
}

impl KindEntry {
    pub(crate) fn new(
        compiled: Arc<CompiledKind>,
        resource: ResourceId,
        prefix: Bytes,
        serial: u64,
        forms: Arc<ServedVersions>,
    ) -> Self {
        let api_version = compiled.api_version();
        let head = format!("{{\"kind\":\"{}\",\"apiVersion\":\"{}\",", compiled.kind, api_version);
        Self { compiled, resource, api_version, prefix, serial, head, served_versions: forms }
    }

    /// The key prefix for objects of a kind. A kind that is stored as another kind shares that kind's prefix.
    pub(crate) fn prefix_of(compiled: &CompiledKind) -> Bytes {
        let (group, plural) = match &compiled.storage {
            Some(storage) => (storage.group.as_str(), storage.plural.as_str()),
            None => (compiled.group.as_str(), compiled.plural.as_str()),
        };
        Bytes::from(format!("{}/{plural}/", if group.is_empty() { "core" } else { group }))
    }

    /// A selectable field's name in the stored form: `regarding.name` is `involvedObject.name` there.
    pub(crate) fn selector_to_stored(compiled: &CompiledKind, field: &str) -> Str {
        let (head, rest) = field.split_at(field.find('.').unwrap_or(field.len()));
        let storage = compiled.storage.as_ref();
        match storage.and_then(|storage| storage.fields.iter().find(|(here, _)| here == head)) {
            Some((_, there)) => Str::from(format!("{there}{rest}")),
            None => Str::from(field),
        }
    }

    /// The custom kind, if a webhook converts between its versions.
    pub(crate) fn custom_kind_with_webhook(&self) -> Option<&CustomKind> {
        self.compiled.custom.as_ref().filter(|custom| custom.webhook().is_some())
    }

    /// Returns the selectable fields to store in a record. They exclude metadata, such as the object's name.
    pub(crate) fn selectable_fields(&self, value: &Value) -> Vec<(Str, Str)> {
        let mut fields = self.compiled.selectable_values(value);
        fields.retain(|(field, _)| !field.starts_with("metadata."));
        fields
    }

    /// Calls `with` with the kind's schema. The schema can convert objects to the kind's other versions.
    pub fn with_schema<T>(&self, with: impl FnOnce(Schema<'_>) -> T) -> T {
        self.served_versions.with_schema(&self.compiled, with)
    }

    /// The group and kind of the storage version. Validation errors use these names.
    pub(crate) fn stored_kind(&self) -> (&str, &str) {
        match &self.compiled.storage {
            Some(storage) => (&storage.group, &storage.kind),
            None => (&self.compiled.group, &self.compiled.kind),
        }
    }

    /// The resource's name in errors.
    pub fn name(&self) -> Resource<'_> {
        Resource { group: &self.compiled.group, plural: &self.compiled.plural }
    }

    /// The store key of an object; a cluster-scoped one has an empty namespace segment.
    pub fn key(&self, namespace: &str, name: &str) -> Bytes {
        let mut key = BytesMut::with_capacity(self.prefix.len() + namespace.len() + name.len() + 1);
        key.put_slice(&self.prefix);
        key.put_slice(namespace.as_bytes());
        key.put_u8(b'/');
        key.put_slice(name.as_bytes());
        key.freeze()
    }

    /// Namespace and name of one of this kind's keys.
    pub fn split_key<'a>(&self, key: &'a [u8]) -> (&'a str, &'a str) {
        let rest = key.get(self.prefix.len()..).unwrap_or_default();
        let text = std::str::from_utf8(rest).unwrap_or("");
        text.split_once('/').unwrap_or(("", text))
    }

    /// The `namespace/name` of a key, in the format of continue tokens.
    pub(crate) fn relative_key(&self, key: &[u8]) -> String {
        String::from_utf8_lossy(key.get(self.prefix.len()..).unwrap_or_default()).into_owned()
    }

    /// The reverse of [`Self::relative_key`].
    pub(crate) fn absolute_key(&self, text: &str) -> Bytes {
        let mut key = BytesMut::from(&self.prefix[..]);
        key.put_slice(text.as_bytes());
        key.freeze()
    }

    /// The range of all objects, or of one namespace: from, to (exclusive).
    pub fn range(&self, namespace: &str) -> (Bytes, Bytes) {
        let is_one_namespace = self.compiled.namespaced && !namespace.is_empty();
        let from = if is_one_namespace { self.key(namespace, "") } else { self.prefix.clone() };
        let to = prefix_end(&from);
        (from, to)
    }
}

/// Returns the exclusive end of the range of keys with this ASCII prefix.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// All served kinds, indexed by URL path and by kind.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    by_path: HashMap<(Str, Str, Str), Arc<KindEntry>>,
    by_kind: HashMap<(Str, Str, Str), Arc<KindEntry>>,
    /// The result of `find_storage_version`, by group and plural. Admission asks several times for each write.
    by_resource: HashMap<(Str, Str), Arc<KindEntry>>,
    all: Vec<Arc<KindEntry>>,
    generation: u64,
}

impl Registry {
    /// Finds a kind by its URL segments, such as `("apps", "v1", "deployments")`. The core group is empty.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<KindEntry>> {
        self.by_path.get(&(Str::from(group), Str::from(version), Str::from(plural)))
    }

    /// Finds a kind by group, version and kind name.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<KindEntry>> {
        self.by_kind.get(&(Str::from(group), Str::from(version), Str::from(kind)))
    }

    /// Finds the storage version of a resource, or else any served version.
    pub fn find_storage_version(&self, group: &str, plural: &str) -> Option<&Arc<KindEntry>> {
        self.by_resource.get(&(Str::from(group), Str::from(plural)))
    }

    /// Updates `by_resource` after a version of this kind was added or removed.
    fn reindexed(mut self, CompiledKind { group, plural, .. }: &CompiledKind) -> Self {
        let versions =
            self.all.iter().filter(|entry| entry.compiled.plural == *plural && entry.compiled.group == *group);
        let key = (group.clone(), plural.clone());
        match versions.min_by_key(|entry| !entry.compiled.is_storage_version()) {
            Some(entry) => self.by_resource.insert(key, Arc::clone(entry)),
            None => self.by_resource.remove(&key),
        };
        self
    }

    /// Iterates over the kinds in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<KindEntry>> {
        self.all.iter()
    }

    /// Increases with each added or removed kind. Data derived from the table (discovery) is stale when this has
    /// changed.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn without_kind(&self, old: &Arc<KindEntry>) -> Self {
        let mut next = Self { generation: self.generation + 1, ..self.clone() };
        next.by_path.retain(|_, entry| !Arc::ptr_eq(entry, old));
        next.by_kind.retain(|_, entry| !Arc::ptr_eq(entry, old));
        next.all.retain(|entry| !Arc::ptr_eq(entry, old));
        next.reindexed(&old.compiled)
    }

    pub(crate) fn with_kind(&self, entry: Arc<KindEntry>) -> Self {
        let compiled = &entry.compiled;
        let path = (compiled.group.clone(), compiled.version.clone(), compiled.plural.clone());
        let kind = (compiled.group.clone(), compiled.version.clone(), compiled.kind.clone());
        let Self { mut by_path, mut by_kind, by_resource, mut all, .. } = self.clone();
        match by_path.insert(path, Arc::clone(&entry)) {
            Some(before) => {
                all.iter_mut().filter(|one| Arc::ptr_eq(one, &before)).for_each(|one| *one = Arc::clone(&entry));
            }
            None => all.push(Arc::clone(&entry)),
        }
        by_kind.insert(kind, Arc::clone(&entry));
        Self { by_path, by_kind, by_resource, all, generation: self.generation + 1 }.reindexed(compiled)
    }
}
