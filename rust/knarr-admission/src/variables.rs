//! Builds the CEL variables of a request: its attributes, its namespace, and its objects in the matched version.

use std::borrow::Cow;

use knarr_base::User;
use knarr_cel::activation::Inputs;
use knarr_cel::{Access as Question, Decision};
use knarr_value::selector::FieldSelector;
use knarr_value::{Map, Str, Value, value};

use crate::attributes::{Access, Attributes, Cluster, Kind, Resource};
use crate::matching::MatchedVersion;

pub static NULL: Value = Value::Null;

/// The metadata fields of `namespaceObject`.
const METADATA: [&str; 12] = [
    "name",
    "generateName",
    "namespace",
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "labels",
    "annotations",
    "finalizers",
];

pub struct RequestVariables<'a> {
    object: Cow<'a, Value>,
    old: Cow<'a, Value>,
    request: Value,
    /// The attributes of `authorizer.requestResource`.
    resource: Question,
}

impl<'a> RequestVariables<'a> {
    /// Builds the variables, with the objects converted to `wanted`. `resource` becomes `request.resource`.
    pub fn new(request: &Attributes<'a>, wanted: &MatchedVersion, resource: &Resource, cluster: &dyn Cluster) -> Self {
        let same = wanted.kind == request.kind;
        let seen = |object: Option<&'a Value>| match object {
            None => Cow::Borrowed(&NULL),
            Some(object) if same => Cow::Borrowed(object),
            Some(object) => Cow::Owned(cluster.convert(object, &wanted.kind)),
        };
        Self {
            object: seen(request.object),
            old: seen(request.old),
            request: request_value(request, &wanted.kind, resource),
            resource: Question {
                group: request.resource.group.to_string(),
                resource: request.resource.plural.to_string(),
                subresource: request.subresource.to_owned(),
                namespace: request.namespace.to_owned(),
                name: request.name.to_owned(),
                ..Question::default()
            },
        }
    }

    /// The values of all variables. `authorizer` says whether expressions may use the authorizer.
    pub fn inputs<'s>(&'s self, namespace: &'s Value, params: &'s Value, authorizer: bool) -> Inputs<'s> {
        Inputs {
            object: &self.object,
            old_object: &self.old,
            request: &self.request,
            namespace_object: namespace,
            params,
            resource: authorizer.then(|| self.resource.clone()),
        }
    }
}

/// An AdmissionRequest without the objects.
fn request_value(request: &Attributes<'_>, kind: &Kind, resource: &Resource) -> Value {
    let named = |kind: &Kind| value!({"group": &kind.group, "version": &kind.version, "kind": &kind.kind});
    let of = |of: &Resource| value!({"group": &of.group, "version": &of.version, "resource": &of.plural});
    let texts = |list: &[String]| list.iter().collect::<Value>();
    let user = request.user;
    let extra: Map = user.extra.iter().map(|(key, values)| (Str::from(key.as_str()), texts(values))).collect();
    let mut info = value!({
        "username": (user.name.as_str()),
        "uid": (user.uid.as_str()),
        "groups": (texts(&user.groups)),
        "extra": extra,
    });
    let mut described = value!({
        "uid": "",
        "kind": (named(kind)),
        "resource": (of(resource)),
        "subResource": (request.subresource),
        "requestKind": (named(&request.kind)),
        "requestResource": (of(&request.resource)),
        "requestSubResource": (request.subresource),
        "name": (request.name),
        "namespace": (request.namespace),
        "operation": (request.operation.as_str()),
    });
    // Omit empty fields, except the request's uid, which is always empty for CEL.
    for (fields, kept) in [(&mut info, ""), (&mut described, "uid")] {
        fields.make_map().retain(|name, field| name == kept || !field.is_empty());
    }
    described.set_path(&["userInfo"], info);
    described.set_path(&["dryRun"], request.dry_run);
    described.set_path(&["options"], request.options.clone());
    described
}

/// `namespaceObject`, from the stored Namespace.
pub fn namespace_object(stored: &Value) -> Value {
    let mut seen = Map::new();
    for (name, field) in stored.as_map().into_iter().flatten() {
        match (name.as_str(), field) {
            ("metadata", Value::Map(metadata)) => {
                let mut metadata = metadata.clone();
                metadata.retain(|name, _| METADATA.contains(&name));
                seen.insert("metadata", metadata);
            }
            ("spec" | "status", _) => {
                seen.insert(name.clone(), field.clone());
            }
            _ => {}
        }
    }
    Value::Map(seen)
}

/// Runs an authorization check for an expression.
pub fn authorize(request: &Attributes<'_>, cluster: &dyn Cluster, question: &Question, verb: &str) -> Decision {
    let account = question.account.as_ref().map(|(namespace, name)| User {
        name: format!("system:serviceaccount:{namespace}:{name}"),
        groups: vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")],
        ..User::default()
    });
    // An invalid selector is ignored.
    let fields = FieldSelector::parse(&question.field_selector).ok();
    let access = Access {
        verb,
        path: &question.path,
        group: &question.group,
        resource: &question.resource,
        subresource: &question.subresource,
        namespace: &question.namespace,
        name: &question.name,
        node_name: fields.as_ref().and_then(|fields| fields.required_value("spec.nodeName")),
    };
    let verdict = cluster.authorize(account.as_ref().unwrap_or(request.user), &access);
    Decision { allowed: verdict.allowed, reason: verdict.reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{attributes, json};

    #[test]
    fn empty_fields_of_the_request_are_absent() {
        let pod = json(r#"{"metadata":{"name":"a"}}"#);
        let request = attributes(&pod);
        let described = request_value(&request, &request.kind, &request.resource);
        let names: Vec<&str> = described.as_map().expect("a map").keys().map(|name| name.as_str()).collect();
        let expected = [
            "uid",
            "kind",
            "resource",
            "requestKind",
            "requestResource",
            "name",
            "namespace",
            "operation",
            "userInfo",
            "dryRun",
            "options",
        ];
        assert_eq!(names, expected);
        assert_eq!(described.get("userInfo"), Some(&json(r#"{"username":"anna"}"#)));
    }

    #[test]
    fn expressions_see_a_part_of_the_namespace() {
        let stored = json(
            r#"{"kind":"Namespace","metadata":{"name":"a","managedFields":[],"labels":{"b":"c"}},"status":{"phase":"Active"}}"#,
        );
        let seen = json(r#"{"metadata":{"name":"a","labels":{"b":"c"}},"status":{"phase":"Active"}}"#);
        assert_eq!(namespace_object(&stored), seen);
    }
}
