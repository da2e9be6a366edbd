//! The node authorizer: a node may read the objects that its pods refer to, and write its own objects.
//!
//! The references of a node's pods are read from [`Objects`] at the node's first request, and again after the pods have
//! changed. Pods with the same template refer to the same objects, so equal sets of references are stored once.
//!
//! Source: kubernetes `plugin/pkg/auth/authorizer/node`. Admission checks the *contents* of what a node writes.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use knarr_base::User;
use knarr_pod::{ReferenceKind, visit_references};
use knarr_value::Value;
use parking_lot::RwLock;

use crate::attributes::{Attributes, Target};
use crate::rule::Rule;

const NODES: &str = "system:nodes";
const NODE_PREFIX: &str = "system:node:";
const NODE_LEASES: &str = "kube-node-lease";

/// Looks up objects for this authorizer.
pub trait Objects: Send + Sync {
    /// `spec.nodeName` of a pod; None if the pod does not exist.
    fn node_of_pod(&self, namespace: &str, name: &str) -> Option<String>;
    /// `spec.nodeName` of any other object; None if the object does not exist.
    fn node_of_object(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<String>;
    /// The pods that are bound to a node.
    fn pods_of_node(&self, node: &str) -> Vec<Value>;
    /// Namespace and name of the claim that is bound to a PersistentVolume.
    fn claim_of_volume(&self, name: &str) -> Option<(String, String)>;
    /// The PersistentVolume that a claim names.
    fn volume_of_claim(&self, _namespace: &str, _name: &str) -> Option<Value> {
        None
    }
}

/// An implementation without any objects.
impl Objects for () {
    fn node_of_pod(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    fn node_of_object(&self, _: &str, _: &str, _: &str, _: &str) -> Option<String> {
        None
    }

    fn pods_of_node(&self, _: &str) -> Vec<Value> {
        Vec::new()
    }

    fn claim_of_volume(&self, _: &str) -> Option<(String, String)> {
        None
    }
}

/// An object that a pod refers to, in the pod's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Reference {
    kind: ReferenceKind,
    namespace: String,
    name: String,
}

type References = Arc<[Reference]>;

/// A cache of the objects that each node's pods refer to. It is filled on demand and invalidated when the pods change.
#[derive(Default)]
pub(crate) struct Graph(RwLock<GraphState>);

#[derive(Default)]
struct GraphState {
    nodes: HashMap<String, CacheEntry, FixedState>,
    /// Interned reference sets, shared between nodes.
    shared: HashSet<References, FixedState>,
    /// The sequence number of the latest load of any node's pods.
    load_count: u64,
}

enum CacheEntry {
    /// A load with this sequence number is in progress. Its result is discarded if the pods change meanwhile.
    Loading(u64),
    /// The distinct reference sets of the node's pods.
    Loaded(Vec<References>),
}

impl Graph {
    pub(crate) fn invalidate(&self, node: &str) {
        let mut known = self.0.write();
        let Some(CacheEntry::Loaded(sets)) = known.nodes.remove(node) else { return };
        for set in sets {
            // Drop the interned set if no other node uses it: only `shared` and this loop refer to it.
            if Arc::strong_count(&set) == 2 {
                known.shared.remove(&set);
            }
        }
    }

    fn refers_to(&self, objects: &dyn Objects, node: &str, kind: ReferenceKind, namespace: &str, name: &str) -> bool {
        let same = |known: &Reference| known.kind == kind && known.name == name && known.namespace == namespace;
        if let Some(CacheEntry::Loaded(sets)) = self.0.read().nodes.get(node) {
            return sets.iter().any(|set| set.iter().any(same));
        }
        let load = {
            let mut known = self.0.write();
            known.load_count += 1;
            let load = known.load_count;
            known.nodes.insert(node.to_owned(), CacheEntry::Loading(load));
            load
        };
        let mut sets: Vec<Vec<Reference>> = objects.pods_of_node(node).iter().map(references_of_pod).collect();
        sets.sort_unstable();
        sets.dedup();
        let found = sets.iter().any(|set| set.iter().any(same));
        let mut known = self.0.write();
        if matches!(known.nodes.get(node), Some(CacheEntry::Loading(last)) if *last == load) {
            let sets = sets.into_iter().map(|set| known.intern(set)).collect();
            known.nodes.insert(node.to_owned(), CacheEntry::Loaded(sets));
        }
        found
    }
}

impl GraphState {
    fn intern(&mut self, references: Vec<Reference>) -> References {
        if let Some(known) = self.shared.get(references.as_slice()) {
            return known.clone();
        }
        let new: References = references.into();
        self.shared.insert(new.clone());
        new
    }
}

/// The node's name, if the user is in the group `system:nodes` and is named `system:node:NAME`.
pub fn node_of(user: &User) -> Option<&str> {
    let name = user.name.strip_prefix(NODE_PREFIX)?;
    user.groups.iter().any(|group| group == NODES).then_some(name)
}

/// Authorizes a node's request. An error holds the reason why the request is not allowed. An error means only "no
/// opinion", so RBAC may still allow the request.
pub(crate) fn authorize(
    graph: &Graph,
    objects: &dyn Objects,
    node: &str,
    attributes: &Attributes<'_>,
    otherwise: impl FnOnce() -> bool,
) -> Result<(), String> {
    if node.is_empty() {
        return Err(format!("unknown node for user {NODE_PREFIX:?}"));
    }
    let Target::Resource { group, resource, subresource, namespace, name, node_name } = attributes.target else {
        return if otherwise() { Ok(()) } else { Err(String::new()) };
    };
    let verb = attributes.verb;
    let allow_if = |allowed: bool, reason: &str| if allowed { Ok(()) } else { Err(reason.to_owned()) };
    let allow_if_related = |is_related: bool| {
        if is_related { Ok(()) } else { Err(format!("no relationship found between node '{node}' and this object")) }
    };
    let related = |kind: ReferenceKind| {
        allow_if(!name.is_empty(), "No Object name found")?;
        allow_if_related(graph.refers_to(objects, node, kind, namespace, name))
    };
    let read = |kind: ReferenceKind| match verb {
        "get" | "list" | "watch" if !subresource.is_empty() => Err("cannot read subresource".to_owned()),
        "get" | "list" | "watch" if namespace.is_empty() => {
            Err("can only read namespaced object of this type".to_owned())
        }
        "get" | "list" | "watch" => related(kind),
        _ => Err("can only read resources of this type".to_owned()),
    };
    let own_pod = || {
        allow_if_related(!name.is_empty() && objects.node_of_pod(namespace, name).is_some_and(|bound| bound == node))
    };
    let own_object = || {
        allow_if(!name.is_empty(), "No Object name found")?;
        allow_if_related(objects.node_of_object(group, resource, namespace, name).is_some_and(|owner| owner == node))
    };
    let only_get = || {
        allow_if(verb == "get", "can only get individual resources of this type")?;
        allow_if(subresource.is_empty(), "cannot get subresource")
    };
    let is_single_object_verb = matches!(verb, "get" | "create" | "update" | "patch" | "delete");
    match (group, resource) {
        ("storage.k8s.io", "volumeattachments") => only_get().and_then(|()| own_object()),
        ("resource.k8s.io", "resourceclaims") => only_get().and_then(|()| related(ReferenceKind::ResourceClaim)),
        ("resource.k8s.io", "resourceslices") => match (subresource, verb) {
            ("", "create") => Ok(()),
            ("", "get" | "update" | "patch" | "delete") => own_object(),
            ("", "list" | "watch" | "deletecollection") => allow_if(
                node_name == Some(node),
                "can only list/watch/deletecollection resourceslices with nodeName field selector",
            ),
            _ => Err(String::new()),
        },
        ("certificates.k8s.io", "podcertificaterequests") => match (subresource, verb) {
            ("", "create") => Ok(()),
            ("", "get") => own_object(),
            ("", "list" | "watch") => allow_if(
                node_name == Some(node),
                "can only list/watch podcertificaterequests with nodeName field selector",
            ),
            ("", _) => Err(format!("nodes may not {verb} podcertificaterequests")),
            _ => Err("nodes may not access the status subresource of PodCertificateRequests".to_owned()),
        },
        ("", "secrets") => read(ReferenceKind::Secret).or_else(|why| {
            let is_one = !namespace.is_empty() && !name.is_empty() && subresource.is_empty();
            let is_read = is_one && matches!(verb, "get" | "list" | "watch");
            if is_read && is_volume_secret(objects, node, namespace, name) { Ok(()) } else { Err(why) }
        }),
        ("", "configmaps") => read(ReferenceKind::ConfigMap),
        ("", "persistentvolumeclaims") => match (subresource, verb) {
            ("", "get") | ("status", "update" | "patch") => related(ReferenceKind::Claim),
            ("status", _) => Err("can only get/update/patch this type".to_owned()),
            ("", _) => Err("can only get individual resources of this type".to_owned()),
            _ => Err("cannot get subresource".to_owned()),
        },
        ("", "persistentvolumes") => match (subresource, verb) {
            ("", "get") if !name.is_empty() => {
                let claim = objects.claim_of_volume(name);
                let used = |(namespace, claim): (String, String)| {
                    graph.refers_to(objects, node, ReferenceKind::Claim, &namespace, &claim)
                };
                allow_if_related(claim.is_some_and(used))
            }
            ("", _) => Err("can only get individual resources of this type".to_owned()),
            _ => Err("cannot get subresource".to_owned()),
        },
        ("", "serviceaccounts") => match (subresource, verb) {
            ("", "get") => read(ReferenceKind::ServiceAccount),
            ("token", "create") if !name.is_empty() => related(ReferenceKind::ServiceAccount),
            (_, "create") if !name.is_empty() => Err("can only create token subresource of serviceaccount".to_owned()),
            _ => Err("can only create tokens for individual service accounts".to_owned()),
        },
        ("coordination.k8s.io", "leases") => {
            allow_if(is_single_object_verb, "can only get, create, update, patch, or delete a node lease")?;
            if namespace != NODE_LEASES {
                return Err(format!("can only access leases in the {NODE_LEASES:?} system namespace"));
            }
            allow_if(
                verb == "create" || name == node,
                "can only access node lease with the same name as the requesting node",
            )
        }
        ("storage.k8s.io", "csinodes") => {
            allow_if(subresource != "status", "CSINode status access requires CSIVolumeHealth feature")?;
            allow_if(subresource.is_empty(), "cannot authorize CSINode subresources")?;
            allow_if(is_single_object_verb, "can only get, create, update, patch, or delete a CSINode")?;
            allow_if(
                verb == "create" || name == node,
                "can only access CSINode with the same name as the requesting node",
            )
        }
        ("", "nodes") => match (subresource, verb) {
            ("", "create" | "update" | "patch") | ("status", "update" | "patch") => Ok(()),
            ("", "get" | "list" | "watch") if name == node => Ok(()),
            ("", "get" | "list" | "watch") if name.is_empty() => {
                Err(format!("node '{node}' cannot read all nodes, only its own Node object"))
            }
            ("", "get" | "list" | "watch") => {
                Err(format!("node '{node}' cannot read '{name}', only its own Node object"))
            }
            _ => Err(String::new()),
        },
        ("", "pods") => match (subresource, verb) {
            ("", "get") => own_pod(),
            ("", "list" | "watch") if node_name == Some(node) => Ok(()),
            ("", "list" | "watch") if !name.is_empty() => own_pod(),
            ("", "list" | "watch") => Err("can only list/watch pods with spec.nodeName field selector".to_owned()),
            ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => Ok(()),
            _ => Err(String::new()),
        },
        _ => allow_if(otherwise(), ""),
    }
}

/// Whether the node needs this Secret to mount a CSI volume that one of its pods has claimed.
fn is_volume_secret(objects: &dyn Objects, node: &str, namespace: &str, name: &str) -> bool {
    let names = |reference: Option<&Value>, namespace: &str, name: &str| {
        reference.is_some_and(|one| one.str_at(&["namespace"]) == namespace && one.str_at(&["name"]) == name)
    };
    let pods = objects.pods_of_node(node);
    pods.iter().flat_map(references_of_pod).filter(|used| used.kind == ReferenceKind::Claim).any(|claim| {
        // Check the volume's `claimRef` too, because a claim can name any volume.
        objects.volume_of_claim(&claim.namespace, &claim.name).is_some_and(|volume| {
            names(volume.path(&["spec", "claimRef"]), &claim.namespace, &claim.name)
                && ["nodeStageSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef"]
                    .into_iter()
                    .any(|field| names(volume.path(&["spec", "csi", field]), namespace, name))
        })
    })
}

/// The rules that apply to every node in addition to the decisions above. The ClusterRole `system:node` has the same
/// rules.
pub(crate) fn static_node_rules() -> Vec<Rule> {
    let read = ["get", "list", "watch"];
    vec![
        Rule::for_resources(&["create"], "authentication.k8s.io", &["tokenreviews"]),
        Rule::for_resources(
            &["create"],
            "authorization.k8s.io",
            &["subjectaccessreviews", "localsubjectaccessreviews"],
        ),
        Rule::for_resources(&read, "", &["services"]),
        Rule::for_resources(&["create", "update", "patch"], "", &["events"]),
        Rule::for_resources(&["create", "update", "patch"], "events.k8s.io", &["events"]),
        Rule::for_resources(&["get"], "", &["endpoints"]),
        Rule::for_resources(
            &["create", "get", "list", "watch"],
            "certificates.k8s.io",
            &["certificatesigningrequests"],
        ),
        Rule::for_resources(&read, "certificates.k8s.io", &["clustertrustbundles"]),
        Rule::for_resources(&read, "storage.k8s.io", &["csidrivers"]),
        Rule::for_resources(&read, "node.k8s.io", &["runtimeclasses"]),
    ]
}

/// All references in a pod's spec to objects in its namespace, sorted. A mirror pod's references are ignored: the node
/// writes that pod itself, and could name objects that it must not read.
fn references_of_pod(pod: &Value) -> Vec<Reference> {
    let (mut found, namespace) = (Vec::new(), pod.str_at(&["metadata", "namespace"]));
    let annotations = pod.path(&["metadata", "annotations"]);
    if annotations.and_then(|map| map.get(knarr_pod::MIRROR)).is_some() {
        return found;
    }
    let mut add =
        |kind, name: &str| found.push(Reference { kind, namespace: namespace.to_owned(), name: name.to_owned() });
    visit_references(pod, &mut add);
    if let Some(claim) = pod.path(&["status", "extendedResourceClaimStatus"]) {
        add(ReferenceKind::ResourceClaim, claim.str_at(&["resourceClaimName"]));
    }
    found.sort_unstable();
    found.dedup();
    found
}
