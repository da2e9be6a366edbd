//! Updates managedFields of kinds with a conversion webhook. The old and new object are compared in the API version
//! that each field manager used.

use std::sync::Arc;

use knarr_admission::resource_and_kind;
use knarr_schema::CompiledKind;
use knarr_schema::ownership::{self, Manager, Schema, Versions};
use knarr_value::Value;

use super::cache::ConversionCache;
use crate::encode::object::with_type_meta;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::status::Status;
use crate::versions::{VersionList, schema_of};

/// The versions of a kind, with conversions taken from a [`ConversionCache`].
struct WebhookVersions<'a> {
    kinds: &'a [Arc<CompiledKind>],
    cache: &'a ConversionCache,
}

impl Versions for WebhookVersions<'_> {
    fn schema(&self, api_version: &str) -> Option<Schema<'_>> {
        VersionList(self.kinds).find(api_version).map(schema_of)
    }

    fn convert(&self, object: &Value, from: &str, to: &str) -> Value {
        let (Some(from), Some(to)) = (VersionList(self.kinds).find(from), VersionList(self.kinds).find(to)) else {
            return object.clone();
        };
        // Skip the empty placeholder of an object that does not exist yet.
        if object.get("metadata").is_none() {
            return object.clone();
        }
        self.cache.convert(with_type_meta(&resource_and_kind(from).1, object), &resource_and_kind(to).1)
    }
}

impl Machinery {
    /// Calls `run` with the schema of a kind and its other versions.
    pub(crate) async fn with_versions<T: Send>(
        &self,
        entry: &KindEntry,
        run: impl Fn(Schema<'_>) -> T + Send + Sync,
    ) -> Result<T, Status> {
        if entry.custom_kind_with_webhook().is_none() {
            return Ok(entry.with_schema(run));
        }
        let kinds = entry.served_versions.kinds();
        self.with_conversions(|cache| {
            run(schema_of(&entry.compiled).with_versions(&WebhookVersions { kinds: &kinds, cache }))
        })
        .await
    }

    /// Returns `new` with `manager` recorded as the owner of the changed fields.
    pub(crate) async fn update_managed_fields(
        &self,
        entry: &KindEntry,
        live: Option<&Value>,
        new: Value,
        manager: &Manager,
    ) -> Value {
        let now = self.clock.wall();
        if entry.custom_kind_with_webhook().is_none() {
            return entry.with_schema(|schema| ownership::update(schema, live, new, manager, now));
        }
        let owned =
            self.with_versions(entry, |schema| ownership::update(schema, live, new.clone(), manager, now)).await;
        owned.unwrap_or_else(|_| {
            // If the webhook is down, drop managedFields rather than fail the write, as Kubernetes does.
            let mut new = new;
            new.remove_path(&["metadata", "managedFields"]);
            new
        })
    }
}
