//! Prepares objects for a conversion webhook, and processes its responses.
//!
//! As in Kubernetes, an object gets the defaults of its storage version before conversion, and is pruned to the target
//! version's schema afterwards.

use knarr_value::{Map, Str, Value};

use super::{CustomKind, prune, prune_to_schema};

impl CustomKind {
    /// Returns the CRD's `spec.conversion.webhook`, if a webhook converts between its versions.
    pub fn webhook(&self) -> Option<&Value> {
        self.webhook.as_ref()
    }

    /// Returns the version from which the webhook must convert a record, or None if no conversion is needed. `form` is
    /// the record's schema tag.
    pub fn conversion_source<'a>(&'a self, form: &'a str) -> Option<&'a str> {
        self.webhook.as_ref()?;
        let version = form.split('@').next().filter(|version| !version.is_empty());
        version.or(Some(&self.storage_version().name)).filter(|version| *version != self.own.name)
    }

    /// Whether the kind has this version, served or not.
    pub fn has_version(&self, name: &str) -> bool {
        self.versions.iter().any(|one| one.name == name)
    }

    /// The version that objects are stored in.
    pub fn stored_version(&self) -> &Str {
        &self.storage_version().name
    }

    /// The tag of this version's current schema.
    pub fn own_schema_tag(&self) -> &Str {
        &self.own.tag
    }

    /// Prunes and defaults a record without changing its version. Uses that version's current schema.
    pub fn read_in_written_version(&self, form: &str, fields: Map) -> Map {
        let written_in = self.version_of_tag(form);
        let mut value = Value::Map(fields);
        prune_to_schema(&mut value, &written_in.root, &mut Vec::new());
        prune::apply_defaults(&mut value, &written_in.root);
        std::mem::take(value.make_map())
    }

    /// Prunes an object that the webhook returned, using the schema of `version`.
    pub fn prune_converted(&self, version: &str, mut value: Value) -> Value {
        if let Some(version) = self.versions.iter().find(|one| one.name == version) {
            prune_to_schema(&mut value, &version.root, &mut Vec::new());
        }
        prune::sort_fields(&mut value);
        value
    }

    /// Prunes and defaults an object that the webhook returned. Uses the storage version's schema, so that reads need
    /// no further work.
    pub fn prepare_converted_for_storage(&self, value: Value) -> Value {
        let mut value = self.prune_converted(&self.storage_version().name, value);
        prune::apply_defaults(&mut value, &self.storage_version().root);
        prune::sort_fields(&mut value);
        value
    }
}
