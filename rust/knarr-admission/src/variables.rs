//! Builds the CEL variables of a request: its attributes, its namespace, and its objects in the matched version.

use std::borrow::Cow;

use knarr_base::User;
use knarr_cel::activation::Inputs;
use knarr_cel::{AccessAttributes, Decision};
use knarr_schema::admission::{Denial, not_found};
use knarr_value::selector::FieldSelector;
use knarr_value::{Map, Str, Value, value};

use crate::attributes::{Attributes, AuthorizationAttributes, Cluster, Kind, Resource};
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
    resource: AccessAttributes,
}

impl<'a> RequestVariables<'a> {
    /// Builds the variables, with the objects converted to `wanted`. `resource` becomes `request.resource`.
    pub fn new(request: &Attributes<'a>, wanted: &MatchedVersion, resource: &Resource, cluster: &dyn Cluster) -> Self {
        let same = wanted.kind == request.kind;
        let convert = |object: Option<&'a Value>| match object {
            None => Cow::Borrowed(&NULL),
            Some(object) if same => Cow::Borrowed(object),
            Some(object) => Cow::Owned(cluster.convert(object, &wanted.kind)),
        };
        Self {
            object: convert(request.object),
            old: convert(request.old),
            request: request_value(request, &wanted.kind, resource),
            resource: AccessAttributes {
                group: request.resource.group.to_string(),
                resource: request.resource.plural.to_string(),
                subresource: request.subresource.to_owned(),
                namespace: request.namespace.to_owned(),
                name: request.name.to_owned(),
                ..AccessAttributes::default()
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
    let mut fields = request_fields("", request, kind, resource);
    fields.insert("dryRun", request.dry_run);
    fields.insert("options", request.options.clone());
    Value::Map(fields)
}

/// Returns the fields of an AdmissionRequest from `uid` to `userInfo`. Empty fields are omitted, except for `uid`.
pub fn request_fields(uid: &str, request: &Attributes<'_>, kind: &Kind, resource: &Resource) -> Map {
    let kind_value = |of: &Kind| value!({"group": &of.group, "version": &of.version, "kind": &of.kind});
    let resource_value = |of: &Resource| value!({"group": &of.group, "version": &of.version, "resource": &of.plural});
    let texts = |list: &[String]| list.iter().collect::<Value>();
    let user = request.user;
    let extra: Map = user.extra.iter().map(|(key, values)| (Str::from(key.as_str()), texts(values))).collect();
    let mut info = value!({"username": &user.name, "uid": &user.uid, "groups": (texts(&user.groups)), "extra": extra});
    info.make_map().retain(|_, field| !field.is_empty());
    let mut fields = Map::from_iter([
        ("uid", uid.into()),
        ("kind", kind_value(kind)),
        ("resource", resource_value(resource)),
        ("subResource", request.subresource.into()),
        ("requestKind", kind_value(&request.kind)),
        ("requestResource", resource_value(&request.resource)),
        ("requestSubResource", request.subresource.into()),
        ("name", request.name.into()),
        ("namespace", request.namespace.into()),
        ("operation", request.operation.as_str().into()),
    ]);
    fields.retain(|name, field| name == "uid" || !field.is_empty());
    fields.insert("userInfo", info);
    fields
}

/// Reads `namespaceObject`, which is null for cluster-scoped objects, including Namespaces. Fails if the request's
/// namespace does not exist.
pub fn read_namespace_object(request: &Attributes<'_>, cluster: &dyn Cluster) -> Result<Value, Box<Denial>> {
    if request.namespace.is_empty() || (request.kind.group.is_empty() && request.kind.kind == "Namespace") {
        return Ok(Value::Null);
    }
    let stored = cluster.read("", "namespaces", "", request.namespace);
    stored.map(|stored| namespace_object(&stored)).ok_or_else(|| Box::new(not_found("namespaces", request.namespace)))
}

/// `namespaceObject`, from the stored Namespace.
fn namespace_object(stored: &Value) -> Value {
    let mut object = stored.as_map().cloned().unwrap_or_default();
    object.retain(|name, _| matches!(name, "metadata" | "spec" | "status"));
    if let Some(Value::Map(metadata)) = object.get_mut("metadata") {
        metadata.retain(|name, _| METADATA.contains(&name));
    }
    Value::Map(object)
}

/// Runs an authorization check for an expression.
pub fn authorize(request: &Attributes<'_>, cluster: &dyn Cluster, check: &AccessAttributes, verb: &str) -> Decision {
    let account = check.account.as_ref().map(|(namespace, name)| User {
        name: format!("system:serviceaccount:{namespace}:{name}"),
        groups: vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")],
        ..User::default()
    });
    // An invalid selector is ignored.
    let fields = FieldSelector::parse(&check.field_selector).ok();
    let access = AuthorizationAttributes {
        verb,
        path: &check.path,
        group: &check.group,
        resource: &check.resource,
        subresource: &check.subresource,
        namespace: &check.namespace,
        name: &check.name,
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
        let expected = json(r#"{"metadata":{"name":"a","labels":{"b":"c"}},"status":{"phase":"Active"}}"#);
        assert_eq!(namespace_object(&stored), expected);
    }
}
