//! What the scheduler keeps of claims, volumes, classes and capacities.

use knarr_pod::{NodeSelectorTerm, Requirement, labels_of};
use knarr_value::{LabelSelector, Quantity, Str, Value};

use crate::attachments::{Attachment, ClaimName};
use crate::plugins::volume_zone;
use crate::pod::{controller_reference, list_field};

/// The annotation of a claim that says for which node its volume is to be created.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The legacy storage class annotation, which overrides `spec.storageClassName`.
const BETA_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// One version of an object. In a snapshot, uid and version may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectVersion {
    pub name: Str,
    pub uid: Str,
    pub version: Str,
}

impl ObjectVersion {
    fn from_object(name: &str, object: &Value) -> Self {
        let text = |field: &str| Str::from(object.str_at(&["metadata", field]));
        ObjectVersion { name: name.into(), uid: text("uid"), version: text("resourceVersion") }
    }

    /// Whether `now` is the same version of the same object, as after a relist.
    pub(super) fn is_unchanged(&self, now: &ObjectVersion) -> bool {
        !self.version.is_empty() && self == now
    }
}

#[derive(Clone, Debug)]
pub struct Claim {
    pub id: ObjectVersion,
    /// The uid of the claim's controlling owner.
    pub controller: Str,
    pub volume: Str,
    /// Whether the binder has completed the binding. The phase may still be Pending.
    pub bound: bool,
    pub phase: Str,
    pub deleting: bool,
    pub selected_node: Option<Str>,
    /// The `selected-node` annotation that the scheduler is writing to this version of the claim.
    pub assumed: Option<Str>,
    pub class: Str,
    pub modes: Vec<Str>,
    pub block: bool,
    pub attributes_class: Str,
    pub storage: Option<Quantity>,
    pub selector: Option<LabelSelector>,
}

impl Claim {
    pub fn from_object(name: &str, object: &Value) -> Self {
        let text = |path: &[&str]| Str::from(object.str_at(path));
        let (volume, phase) = (text(&["spec", "volumeName"]), text(&["status", "phase"]));
        let completed = non_null(object, &["metadata", "annotations", BIND_COMPLETED]).is_some();
        let selector = |selector| LabelSelector::from_value(selector).unwrap_or_else(|_| LabelSelector::nothing());
        Claim {
            id: ObjectVersion::from_object(name, object),
            controller: controller_reference(object).map_or_default(|owner| Str::from(owner.str_at(&["uid"]))),
            bound: !volume.is_empty() && (completed || phase == "Bound"),
            volume,
            phase,
            deleting: non_null(object, &["metadata", "deletionTimestamp"]).is_some(),
            selected_node: Some(text(&["metadata", "annotations", SELECTED_NODE])).filter(|node| !node.is_empty()),
            assumed: None,
            class: storage_class_of(object),
            modes: strings_at(object, &["spec", "accessModes"]),
            block: object.str_at(&["spec", "volumeMode"]) == "Block",
            attributes_class: text(&["spec", "volumeAttributesClassName"]),
            storage: quantity_at(object, &["spec", "resources", "requests", "storage"]),
            selector: non_null(object, &["spec", "selector"]).map(selector),
        }
    }

    pub fn size(&self) -> Quantity {
        self.storage.unwrap_or_else(|| Quantity::new(0))
    }

    /// If the claim is lost or being deleted, returns the reason why no new pod may use it.
    pub fn unusable_reason(&self) -> Option<String> {
        let (name, volume) = (&self.id.name, &self.volume);
        if self.phase == "Lost" {
            return Some(format!("persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"));
        }
        self.deleting.then(|| format!("persistentvolumeclaim {name:?} is being deleted"))
    }
}

/// The `claimRef` of a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRef {
    pub claim: ClaimName,
    /// The claim's uid. If empty, any claim with that name matches.
    pub uid: Str,
}

#[derive(Clone, Debug)]
pub struct Volume {
    pub id: ObjectVersion,
    /// The volume's node affinity; None means all nodes.
    pub terms: Option<Vec<NodeSelectorTerm>>,
    pub available: bool,
    pub deleting: bool,
    pub claim_ref: Option<ClaimRef>,
    /// The `claimRef` that the scheduler is writing to this version of the volume.
    pub assumed: Option<ClaimRef>,
    pub class: Str,
    pub modes: Vec<Str>,
    pub block: bool,
    pub attributes_class: Str,
    pub storage: Quantity,
    pub labels: Value,
    pub zones: Vec<(Str, Vec<Str>)>,
    pub attachment: Option<Attachment>,
}

impl Volume {
    pub fn from_object(name: &str, object: &Value) -> Self {
        let text = |of: &Value, field: &str| Str::from(of.str_at(&[field]));
        let required = non_null(object, &["spec", "nodeAffinity", "required"]);
        let labels = object.path(&["metadata", "labels"]);
        Volume {
            id: ObjectVersion::from_object(name, object),
            terms: required.map(|required| {
                list_field(required, "nodeSelectorTerms").iter().map(NodeSelectorTerm::from_value).collect()
            }),
            available: object.str_at(&["status", "phase"]) == "Available",
            deleting: non_null(object, &["metadata", "deletionTimestamp"]).is_some(),
            claim_ref: non_null(object, &["spec", "claimRef"])
                .map(|to| ClaimRef { claim: (text(to, "namespace"), text(to, "name")), uid: text(to, "uid") }),
            assumed: None,
            class: storage_class_of(object),
            modes: strings_at(object, &["spec", "accessModes"]),
            block: object.str_at(&["spec", "volumeMode"]) == "Block",
            attributes_class: Str::from(object.str_at(&["spec", "volumeAttributesClassName"])),
            storage: quantity_at(object, &["spec", "capacity", "storage"]).unwrap_or_else(|| Quantity::new(0)),
            zones: labels.map_or_default(volume_zone::parse_zone_labels),
            labels: labels.cloned().unwrap_or_default(),
            attachment: non_null(object, &["spec", "csi"]).map(|csi| (text(csi, "driver"), text(csi, "volumeHandle"))),
        }
    }

    pub fn effective_claim_ref(&self) -> Option<&ClaimRef> {
        self.assumed.as_ref().or(self.claim_ref.as_ref())
    }

    /// Whether the volume meets the claim's requirements, apart from class and labels.
    pub fn satisfies(&self, claim: &Claim) -> bool {
        !self.deleting
            && self.storage >= claim.size()
            && self.block == claim.block
            && self.attributes_class == claim.attributes_class
            && claim.modes.iter().all(|mode| self.modes.contains(mode))
    }
}

#[derive(Clone, Debug)]
pub struct Class {
    pub waits: bool,
    pub provisioner: Str,
    /// The class's `allowedTopologies`; None means all nodes.
    pub topologies: Option<Vec<NodeSelectorTerm>>,
}

impl Class {
    pub fn from_object(object: &Value) -> Self {
        let requirement = |each: &Value| in_requirement(each.str_at(&["key"]).into(), strings_at(each, &["values"]));
        let term = |term: &Value| NodeSelectorTerm {
            labels: list_field(term, "matchLabelExpressions").iter().map(requirement).collect(),
            fields: Vec::new(),
        };
        let topologies = list_field(object, "allowedTopologies");
        Class {
            waits: object.str_at(&["volumeBindingMode"]) == "WaitForFirstConsumer",
            provisioner: Str::from(object.str_at(&["provisioner"])),
            topologies: (!topologies.is_empty()).then(|| topologies.iter().map(term).collect()),
        }
    }

    pub fn has_provisioner(&self) -> bool {
        !self.provisioner.is_empty() && self.provisioner != NO_PROVISIONER
    }
}

/// A CSIStorageCapacity.
#[derive(Clone, Debug)]
pub struct Capacity {
    pub class: Str,
    /// The nodes that can access this storage; None means all nodes.
    pub terms: Option<Vec<NodeSelectorTerm>>,
    /// The largest volume that can be created.
    pub limit: Quantity,
    /// The total free storage, if the driver reports it.
    pub total: Option<Quantity>,
}

impl Capacity {
    /// Parses a CSIStorageCapacity. Returns None if it has no size or no `nodeTopology`.
    pub fn from_object(object: &Value) -> Option<Self> {
        let topology = non_null(object, &["nodeTopology"])?;
        let mut term = NodeSelectorTerm::from_value(topology);
        let equal = labels_of(topology.get("matchLabels")).into_iter();
        term.labels.extend(equal.map(|(key, value)| in_requirement(key, vec![value])));
        Some(Capacity {
            class: Str::from(object.str_at(&["storageClassName"])),
            terms: (!term.labels.is_empty()).then(|| vec![term]),
            limit: quantity_at(object, &["maximumVolumeSize"]).or_else(|| quantity_at(object, &["capacity"]))?,
            total: quantity_at(object, &["capacity"]),
        })
    }
}

fn in_requirement(key: Str, values: Vec<Str>) -> Requirement {
    Requirement { key, operator: "In".into(), values }
}

fn storage_class_of(object: &Value) -> Str {
    let annotated = non_null(object, &["metadata", "annotations", BETA_CLASS]).and_then(Value::as_str);
    Str::from(annotated.unwrap_or_else(|| object.str_at(&["spec", "storageClassName"])))
}

fn strings_at(object: &Value, path: &[&str]) -> Vec<Str> {
    let list = object.path(path).and_then(Value::as_list).unwrap_or_default();
    list.iter().filter_map(Value::as_str).map(Str::from).collect()
}

fn quantity_at(object: &Value, path: &[&str]) -> Option<Quantity> {
    let value = object.path(path)?;
    value.as_i64().map(Quantity::new).or_else(|| Quantity::parse(value.as_str()?).ok())
}

fn non_null<'v>(object: &'v Value, path: &[&str]) -> Option<&'v Value> {
    object.path(path).filter(|value| !value.is_null())
}
