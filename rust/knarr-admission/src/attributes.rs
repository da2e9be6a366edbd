//! The attributes of an admission request, and the interface through which admission reads the cluster.

use std::fmt;
use std::sync::Arc;

use knarr_base::User;
use knarr_schema::CompiledKind;
use knarr_value::{Str, Value};

/// What is done to the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// A stream to a pod, Service or Node: exec, attach, port-forward, proxy.
    Connect,
}

impl Operation {
    /// The name in rules and in AdmissionReviews.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resource {
    pub group: Str,
    pub version: Str,
    pub plural: Str,
}

impl Resource {
    /// Whether this is `namespaces`. A request for a Namespace object counts as a request in that namespace.
    pub fn is_namespace(&self) -> bool {
        self.group.is_empty() && self.plural == "namespaces"
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kind {
    pub group: Str,
    pub version: Str,
    pub kind: Str,
}

impl Kind {
    /// Formats the apiVersion, such as `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_string() } else { format!("{}/{}", self.group, self.version) }
    }
}

/// Formats the kind as Go does: `apps/v1, Kind=Deployment`.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}, Kind={}", self.group, self.version, self.kind)
    }
}

pub fn resource_and_kind(kind: &CompiledKind) -> (Resource, Kind) {
    let (group, version) = (kind.group.clone(), kind.version.clone());
    let resource = Resource { group: group.clone(), version: version.clone(), plural: kind.plural.clone() };
    (resource, Kind { group, version, kind: kind.kind.clone() })
}

/// A request for admission.
#[derive(Clone, Debug)]
pub struct Attributes<'a> {
    pub operation: Operation,
    pub resource: Resource,
    pub subresource: &'a str,
    /// The kind of `object`. A subresource may have another kind than its parent, such as Scale.
    pub kind: Kind,
    /// Empty for a cluster-scoped object, except that a Namespace has its own name here.
    pub namespace: &'a str,
    /// Empty if the name will be generated.
    pub name: &'a str,
    pub user: &'a User,
    pub dry_run: bool,
    /// CreateOptions, UpdateOptions, PatchOptions or DeleteOptions, with apiVersion and kind.
    pub options: &'a Value,
    /// The new object, with apiVersion and kind. None for a deletion.
    pub object: Option<&'a Value>,
    /// The stored object; None for a creation.
    pub old: Option<&'a Value>,
}

/// The attributes of an authorization check. For a non-resource path, the resource fields are empty.
#[derive(Clone, Debug, Default)]
pub struct AuthorizationAttributes<'a> {
    pub verb: &'a str,
    pub path: &'a str,
    pub group: &'a str,
    pub resource: &'a str,
    pub subresource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
    /// Restricts the check to the pods on this node.
    pub node_name: Option<&'a str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub allowed: bool,
    pub reason: String,
}

/// Read access to the cluster's objects and its authorizer.
pub trait Cluster: Send + Sync {
    fn authorize(&self, user: &User, access: &AuthorizationAttributes<'_>) -> Verdict;

    /// A stored object, with apiVersion and kind, by group, plural, namespace and name.
    fn read(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<Arc<Value>>;

    /// All objects of a resource in a namespace (empty: in the cluster).
    fn read_all(&self, group: &str, plural: &str, namespace: &str) -> Vec<Arc<Value>>;

    /// The resource of a kind, and whether its objects are in namespaces. None if it is not served.
    fn resource_of(&self, kind: &Kind) -> Option<(Resource, bool)>;

    /// Other versions in which the same objects are served.
    fn equivalents(&self, resource: &Resource, subresource: &str) -> Vec<(Resource, Kind)>;

    /// Converts an object to another version of its kind.
    fn convert(&self, object: &Value, to: &Kind) -> Value;
}
