//! A cluster of fixed objects, for tests.

use std::sync::{Arc, LazyLock};

use knarr_base::User;
use knarr_value::Value;

use crate::attributes::{Attributes, AuthorizationAttributes, Cluster, Kind, Operation, Resource, Verdict};

static USER: LazyLock<User> = LazyLock::new(|| User { name: "anna".to_owned(), ..User::default() });
static OPTIONS: LazyLock<Value> = LazyLock::new(Value::default);

pub fn json(text: &str) -> Value {
    knarr_value::json::from_slice(text.as_bytes()).expect("valid JSON")
}

/// The creation of a Pod in the namespace `a`.
pub fn attributes(object: &Value) -> Attributes<'_> {
    Attributes {
        operation: Operation::Create,
        resource: Resource { group: "".into(), version: "v1".into(), plural: "pods".into() },
        subresource: "",
        kind: Kind { group: "".into(), version: "v1".into(), kind: "Pod".into() },
        namespace: "a",
        name: "a",
        user: &USER,
        dry_run: false,
        options: &OPTIONS,
        object: Some(object),
        old: None,
    }
}

/// Group, plural, namespace and name of an object, and the object.
type StoredObject = ([String; 4], Arc<Value>);

#[derive(Default)]
pub struct FakeCluster(Vec<StoredObject>);

impl FakeCluster {
    pub fn with(group: &str, plural: &str, namespace: &str, name: &str, object: &str) -> Self {
        Self::default().and(group, plural, namespace, name, object)
    }

    pub fn and(mut self, group: &str, plural: &str, namespace: &str, name: &str, object: &str) -> Self {
        self.0.push(([group, plural, namespace, name].map(str::to_owned), Arc::new(json(object))));
        self
    }
}

impl Cluster for FakeCluster {
    /// Allows `get` only.
    fn authorize(&self, _user: &User, access: &AuthorizationAttributes<'_>) -> Verdict {
        Verdict { allowed: access.verb == "get", reason: String::new() }
    }

    fn read(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<Arc<Value>> {
        self.0.iter().find(|(key, _)| *key == [group, plural, namespace, name]).map(|(_, object)| Arc::clone(object))
    }

    fn read_all(&self, group: &str, plural: &str, namespace: &str) -> Vec<Arc<Value>> {
        let of =
            |key: &[String; 4]| key[0] == group && key[1] == plural && (namespace.is_empty() || key[2] == namespace);
        self.0.iter().filter(|(key, _)| of(key)).map(|(_, object)| Arc::clone(object)).collect()
    }

    /// There are only ConfigMaps.
    fn resource_of(&self, kind: &Kind) -> Option<(Resource, bool)> {
        let resource = Resource { group: "".into(), version: "v1".into(), plural: "configmaps".into() };
        (kind.kind == "ConfigMap").then_some((resource, true))
    }

    fn equivalents(&self, _resource: &Resource, _subresource: &str) -> Vec<(Resource, Kind)> {
        Vec::new()
    }

    fn convert(&self, object: &Value, _to: &Kind) -> Value {
        object.clone()
    }
}
