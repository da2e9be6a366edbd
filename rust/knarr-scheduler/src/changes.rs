//! The kinds that the scheduler reads, and what it does with their objects.

use knarr_devices::{Class, Slice, TaintRule};
use knarr_value::Value;

use crate::Scheduler;

/// A kind of object that the scheduler reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchedKind {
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
    DeviceClass,
    DeviceTaintRule,
    DeviceClaim,
    DeviceSlice,
    Pod,
}

pub const DEVICE_GROUP: &str = "resource.k8s.io";

/// Each watched kind with its group, resource and name, all in version v1. Pods come last, because the scheduler needs
/// the other objects to place a pod. Only nodes and pods are required.
pub static WATCHED_KINDS: [(WatchedKind, &str, &str, &str); 19] = [
    (WatchedKind::Node, "", "nodes", "Node"),
    (WatchedKind::Budget, "policy", "poddisruptionbudgets", "PodDisruptionBudget"),
    (WatchedKind::Namespace, "", "namespaces", "Namespace"),
    (WatchedKind::Owner("Service"), "", "services", "Service"),
    (WatchedKind::Owner("ReplicationController"), "", "replicationcontrollers", "ReplicationController"),
    (WatchedKind::Owner("ReplicaSet"), "apps", "replicasets", "ReplicaSet"),
    (WatchedKind::Owner("StatefulSet"), "apps", "statefulsets", "StatefulSet"),
    (WatchedKind::StorageClass, "storage.k8s.io", "storageclasses", "StorageClass"),
    (WatchedKind::Volume, "", "persistentvolumes", "PersistentVolume"),
    (WatchedKind::Claim, "", "persistentvolumeclaims", "PersistentVolumeClaim"),
    (WatchedKind::VolumeLimits, "storage.k8s.io", "csinodes", "CSINode"),
    (WatchedKind::VolumeAttachment, "storage.k8s.io", "volumeattachments", "VolumeAttachment"),
    (WatchedKind::Driver, "storage.k8s.io", "csidrivers", "CSIDriver"),
    (WatchedKind::StorageCapacity, "storage.k8s.io", "csistoragecapacities", "CSIStorageCapacity"),
    (WatchedKind::DeviceClass, DEVICE_GROUP, "deviceclasses", "DeviceClass"),
    (WatchedKind::DeviceTaintRule, DEVICE_GROUP, "devicetaintrules", "DeviceTaintRule"),
    (WatchedKind::DeviceClaim, DEVICE_GROUP, "resourceclaims", "ResourceClaim"),
    (WatchedKind::DeviceSlice, DEVICE_GROUP, "resourceslices", "ResourceSlice"),
    (WatchedKind::Pod, "", "pods", "Pod"),
];

/// Classifies an object by its apiVersion and kind. Returns None if the scheduler does not read that kind.
pub fn watched_kind_of(object: &Value) -> Option<WatchedKind> {
    let (group, version) = match object.str_at(&["apiVersion"]) {
        "" => ("", "v1"),
        text => text.split_once('/').unwrap_or(("", text)),
    };
    let kind = object.str_at(&["kind"]);
    let found = WATCHED_KINDS.iter().find(|(_, of, _, name)| (*of, *name) == (group, kind) && version == "v1");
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
    pub fn apply_change(&mut self, subject: WatchedKind, namespace: &str, name: &str, object: Option<&Value>) {
        match (subject, object) {
            (WatchedKind::Pod, Some(object)) => self.put_pod(object),
            (WatchedKind::Pod, None) => self.remove_pod(namespace, name),
            (WatchedKind::Node, Some(object)) => self.put_node(object),
            (WatchedKind::Node, None) => self.remove_node(name),
            (WatchedKind::Budget, _) => self.put_budget(namespace, name, object),
            (WatchedKind::Namespace, _) => self.put_namespace(name, object),
            (WatchedKind::Owner(kind), _) => self.put_owner(kind, namespace, name, object),
            (WatchedKind::StorageClass, _) => self.change_volumes(|known| known.put_class(name, object)),
            (WatchedKind::Volume, _) => self.change_volumes(|known| known.put_volume(name, object)),
            (WatchedKind::Claim, _) => self.change_volumes(|known| known.put_claim(namespace, name, object)),
            (WatchedKind::VolumeLimits, _) => self.change_volumes(|known| known.attachments.put_limits(name, object)),
            (WatchedKind::Driver, _) => self.change_capacity(|known| known.put_driver(name, object)),
            (WatchedKind::StorageCapacity, _) => {
                self.change_capacity(|known| known.put_capacity(namespace, name, object))
            }
            (WatchedKind::DeviceClaim, _) => self.put_device_claim(namespace, name, object),
            (WatchedKind::DeviceClass, _) => {
                self.state.devices.change_inventory(|known| known.set_class(name, object.map(Class::from_value)));
            }
            (WatchedKind::DeviceTaintRule, _) => {
                self.state.devices.change_inventory(|known| known.set_rule(name, object.map(TaintRule::from_value)));
            }
            (WatchedKind::DeviceSlice, _) => {
                self.state.devices.change_inventory(|known| known.set_slice(name, object.map(Slice::from_value)));
            }
            (WatchedKind::VolumeAttachment, _) => {
                self.change_volumes(|known| known.attachments.put_attachment(name, object));
            }
        }
    }
}
