//! Gives match conditions and admission policies read access to the cluster.

use std::sync::Arc;

use knarr_admission::{AuthorizationAttributes, Cluster, Kind, Resource, Verdict, resource_and_kind};
use knarr_base::User;
use knarr_value::Value;

use crate::encode::object::with_type_meta;
use crate::machinery::Machinery;
use crate::registry::KindEntry;

pub(crate) struct AdmissionContext<'m>(pub &'m Machinery);

impl AdmissionContext<'_> {
    fn find_entry(&self, kind: &Kind) -> Option<Arc<KindEntry>> {
        self.0.registry().iter().find(|entry| resource_and_kind(&entry.compiled).1 == *kind).cloned()
    }
}

impl Cluster for AdmissionContext<'_> {
    fn authorize(&self, user: &User, access: &AuthorizationAttributes<'_>) -> Verdict {
        self.0.authorize(user, access)
    }

    fn read(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        let registry = self.0.registry();
        let entry = registry.find_storage_version(group, plural)?;
        let key = entry.key(namespace, name);
        let record = self.0.get_record(&key).ok()??;
        self.0.parsed.get(entry, &key, &record).ok()
    }

    fn read_all(&self, group: &str, plural: &str, namespace: &str) -> Vec<Arc<Value>> {
        self.0.read_all(group, plural, namespace).unwrap_or_default()
    }

    fn resource_of(&self, kind: &Kind) -> Option<(Resource, bool)> {
        let entry = self.find_entry(kind)?;
        Some((resource_and_kind(&entry.compiled).0, entry.compiled.namespaced))
    }

    fn equivalents(&self, resource: &Resource, subresource: &str) -> Vec<(Resource, Kind)> {
        let registry = self.0.registry();
        let Some(own) = registry.find(&resource.group, &resource.version, &resource.plural) else { return Vec::new() };
        let others = registry.iter().filter(|other| other.prefix == own.prefix && other.serial != own.serial);
        let found = others.map(|other| {
            let (resource, mut kind) = resource_and_kind(&other.compiled);
            // Use the subresource's own kind if it has one. `status` has the kind of its parent.
            if let Some(info) = other.compiled.subresource(subresource).filter(|info| !info.kind.is_empty()) {
                kind = Kind { group: info.group.clone(), version: info.version.clone(), kind: info.kind.clone() };
            }
            (resource, kind)
        });
        found.collect()
    }

    fn convert(&self, object: &Value, to: &Kind) -> Value {
        let api_version = object.str_at(&["apiVersion"]);
        if api_version == to.api_version() {
            return object.clone();
        }
        let converted =
            self.find_entry(to).map(|entry| entry.served_versions.convert(&entry.compiled, object, api_version));
        with_type_meta(to, converted.as_ref().unwrap_or(object))
    }
}
