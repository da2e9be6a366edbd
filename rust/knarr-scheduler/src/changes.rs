//! The kinds that the scheduler reads, and what it does with their objects.

use knarr_value::Value;

use crate::Scheduler;

/// A kind of object that the scheduler reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    Node,
    Budget,
    Namespace,
    /// A Service or controller, whose pods are spread by default. Holds the name of the kind.
    Owner(&'static str),
    StorageClass,
    Volume,
    Claim,
    /// CSINode, which holds a node's attach limits.
    VolumeLimits,
    VolumeAttachment,
    Driver,
    StorageCapacity,
    Pod,
}

/// (what, group, resource, kind), all in version v1. Pods are last, because the other objects are needed to judge them.
/// A server may lack all of them but nodes and pods.
pub static SUBJECTS: [(Subject, &str, &str, &str); 15] = [
    (Subject::Node, "", "nodes", "Node"),
    (Subject::Budget, "policy", "poddisruptionbudgets", "PodDisruptionBudget"),
    (Subject::Namespace, "", "namespaces", "Namespace"),
    (Subject::Owner("Service"), "", "services", "Service"),
    (Subject::Owner("ReplicationController"), "", "replicationcontrollers", "ReplicationController"),
    (Subject::Owner("ReplicaSet"), "apps", "replicasets", "ReplicaSet"),
    (Subject::Owner("StatefulSet"), "apps", "statefulsets", "StatefulSet"),
    (Subject::StorageClass, "storage.k8s.io", "storageclasses", "StorageClass"),
    (Subject::Volume, "", "persistentvolumes", "PersistentVolume"),
    (Subject::Claim, "", "persistentvolumeclaims", "PersistentVolumeClaim"),
    (Subject::VolumeLimits, "storage.k8s.io", "csinodes", "CSINode"),
    (Subject::VolumeAttachment, "storage.k8s.io", "volumeattachments", "VolumeAttachment"),
    (Subject::Driver, "storage.k8s.io", "csidrivers", "CSIDriver"),
    (Subject::StorageCapacity, "storage.k8s.io", "csistoragecapacities", "CSIStorageCapacity"),
    (Subject::Pod, "", "pods", "Pod"),
];

/// Classifies an object by its apiVersion and kind. Returns None if the scheduler does not read that kind.
pub fn subject_of(object: &Value) -> Option<Subject> {
    let (group, version) = match object.str_at(&["apiVersion"]) {
        "" => ("", "v1"),
        text => text.split_once('/').unwrap_or(("", text)),
    };
    let kind = object.str_at(&["kind"]);
    let found = SUBJECTS.iter().find(|(_, of, _, name)| (*of, *name) == (group, kind) && version == "v1");
    found.map(|(subject, ..)| *subject)
}

/// Sets a missing namespace to `default`. Cluster-scoped kinds ignore the value.
pub fn default_namespace(mut object: Value) -> Value {
    if object.str_at(&["metadata", "namespace"]).is_empty() {
        object.set_path(&["metadata", "namespace"], "default");
    }
    object
}

impl Scheduler {
    /// Adds or updates an object, or removes it if `object` is None.
    pub fn change(&mut self, subject: Subject, namespace: &str, name: &str, object: Option<&Value>) {
        match (subject, object) {
            (Subject::Pod, Some(object)) => self.put_pod(object),
            (Subject::Pod, None) => self.remove_pod(namespace, name),
            (Subject::Node, Some(object)) => self.put_node(object),
            (Subject::Node, None) => self.remove_node(name),
            (Subject::Budget, _) => self.put_budget(namespace, name, object),
            (Subject::Namespace, _) => self.put_namespace(name, object),
            (Subject::Owner(kind), _) => self.put_owner(kind, namespace, name, object),
            (Subject::StorageClass, _) => self.change_volumes(|known| known.put_class(name, object)),
            (Subject::Volume, _) => self.change_volumes(|known| known.put_volume(name, object)),
            (Subject::Claim, _) => self.change_volumes(|known| known.put_claim(namespace, name, object)),
            (Subject::VolumeLimits, _) => self.change_volumes(|known| known.attachments.put_limits(name, object)),
            (Subject::Driver, _) => self.change_capacity(|known| known.put_driver(name, object)),
            (Subject::StorageCapacity, _) => self.change_capacity(|known| known.put_capacity(namespace, name, object)),
            (Subject::VolumeAttachment, _) => {
                self.change_volumes(|known| known.attachments.put_attachment(name, object));
            }
        }
    }
}
