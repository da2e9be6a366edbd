//! Prepares objects for a conversion webhook, and processes its responses.
//!
//! As in Kubernetes, an object gets the defaults of its storage version before conversion, and is pruned to the target
//! version's schema afterwards.

use knarr_value::{Map, Str, Value};

use super::{Custom, fit, prune};

impl Custom {
    /// `spec.conversion.webhook` of the definition, if a webhook converts between the versions.
    pub fn webhook(&self) -> Option<&Value> {
        self.webhook.as_ref()
    }

    /// The version from which the webhook must convert a record with the schema tag `form`; None if no conversion is
    /// needed.
    pub fn converted_from<'a>(&'a self, form: &'a str) -> Option<&'a str> {
        self.webhook.as_ref()?;
        let version = form.split('@').next().filter(|version| !version.is_empty());
        version.or(Some(&self.stored().name)).filter(|version| *version != self.own.name)
    }

    /// Whether the kind has this version, served or not.
    pub fn has_version(&self, name: &str) -> bool {
        self.versions.iter().any(|one| one.name == name)
    }

    /// The version that objects are stored in.
    pub fn stored_version(&self) -> &Str {
        &self.stored().name
    }

    /// The tag of this version's current schema.
    pub fn own_form(&self) -> &Str {
        &self.own.form
    }

    /// Prunes and defaults a record with the current schema of the version that it was written in.
    pub fn as_written(&self, form: &str, fields: Map) -> Map {
        let then = self.written(form);
        let mut value = Value::Map(fields);
        fit(&mut value, &then.root, &mut Vec::new());
        prune::fill(&mut value, &then.root);
        match value {
            Value::Map(fields) => fields,
            _ => Map::new(),
        }
    }

    /// Prunes an object from the webhook to the schema of `version`.
    pub fn accept(&self, version: &str, mut value: Value) -> Value {
        if let Some(version) = self.versions.iter().find(|one| one.name == version) {
            fit(&mut value, &version.root, &mut Vec::new());
        }
        prune::sort(&mut value);
        value
    }

    /// Prunes and defaults an object from the webhook for the storage version, so that reads need no further work.
    pub fn accept_stored(&self, value: Value) -> Value {
        let mut value = self.accept(&self.stored().name, value);
        prune::fill(&mut value, &self.stored().root);
        prune::sort(&mut value);
        value
    }
}
