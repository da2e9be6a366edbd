//! A DeviceClass.

use knarr_value::{Str, Value};

use crate::{field, selectors, text};

/// The selectors and configuration that apply to all requests for a kind of device.
#[derive(Clone, Debug)]
pub struct Class {
    pub name: Str,
    /// The extended resource that the class serves; may be empty.
    pub extended_resource: Str,
    /// The creation timestamp. Timestamps in the API's format sort chronologically when compared as text.
    pub(crate) created: Str,
    pub(crate) selectors: Vec<Str>,
    pub(crate) config: Vec<Value>,
}

impl Class {
    pub fn from_value(class: &Value) -> Self {
        let metadata = field(class, "metadata");
        let spec = field(class, "spec");
        Self {
            name: text(metadata, "name"),
            extended_resource: text(spec, "extendedResourceName"),
            created: text(metadata, "creationTimestamp"),
            selectors: selectors::sources_of(spec),
            config: spec.list_at(&["config"]).to_vec(),
        }
    }
}
