//! Claims, volumes and storage classes. They determine the nodes from which a pod's volumes are reachable.
//!
//! ```text
//!   claim bound                          the nodes of its volume
//!   not bound, class binds at once       no node: the pod waits until the claim is bound
//!   not bound, class waits for a pod     the nodes of a free volume, or the allowed topologies if the class creates volumes; the chosen
//!                                        node is written to the claim, and the pod is bound once the claim is
//! ```
//! Source: kube-scheduler's plugins VolumeBinding, VolumeRestrictions, VolumeZone and NodeVolumeLimits.

use knarr_pod::{Requirement, Term};
use knarr_value::{LabelSelector, Quantity, Str, Value};

use crate::HashMap;
use crate::attachments::{Attachment, Attachments, ClaimName};
use crate::plugins::volume_zone;
use crate::pod::Pod;

/// The annotations of a claim before and after it has a chosen node.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
const ONE_POD: &str = "ReadWriteOncePod";

/// The nodes that can access one volume: those that match a term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reach {
    pub terms: Vec<Term>,
    /// The volume exists; otherwise it is a candidate for the claim.
    pub bound: bool,
}

/// The requirements of a pod's claims on its node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    pub reaches: Vec<Reach>,
    /// Claims without a volume, which are bound after a node has been chosen.
    pub unbound: Vec<Str>,
    /// The zones and regions of the volumes: (label, values).
    pub zones: Vec<(Str, Vec<Str>)>,
    /// The volumes that must be attached to the node.
    pub attaches: Vec<Attachment>,
    /// The claims that only one pod at a time may use.
    pub exclusive: Vec<ClaimName>,
}

#[derive(Clone, Debug)]
struct Claim {
    volume: Str,
    bound: bool,
    deleting: bool,
    chosen: Str,
    class: Str,
    modes: Vec<Str>,
    storage: Quantity,
    selector: Option<LabelSelector>,
}

#[derive(Clone, Debug)]
struct Volume {
    /// None: every node can access it.
    terms: Option<Vec<Term>>,
    free: bool,
    class: Str,
    modes: Vec<Str>,
    storage: Quantity,
    labels: Value,
    zones: Vec<(Str, Vec<Str>)>,
    attachment: Option<Attachment>,
}

#[derive(Clone, Debug)]
struct Class {
    waits: bool,
    provisioner: Str,
    /// Where it can create volumes; empty: everywhere.
    topologies: Vec<Term>,
}

/// All known storage objects.
#[derive(Clone, Debug, Default)]
pub struct Volumes {
    claims: HashMap<ClaimName, Claim>,
    volumes: HashMap<Str, Volume>,
    classes: HashMap<Str, Class>,
    pub attachments: Attachments,
}

fn texts(object: &Value, path: &[&str]) -> Vec<Str> {
    let list = object.path(path).and_then(Value::as_list).unwrap_or_default();
    list.iter().filter_map(Value::as_str).map(Str::from).collect()
}

fn items<'v>(object: &'v Value, field: &str) -> &'v [Value] {
    object.get(field).and_then(Value::as_list).unwrap_or_default()
}

fn topology(term: &Value) -> Term {
    let requirement = |each: &Value| Requirement {
        key: each.str_at(&["key"]).into(),
        operator: "In".into(),
        values: texts(each, &["values"]),
    };
    Term { labels: items(term, "matchLabelExpressions").iter().map(requirement).collect(), fields: Vec::new() }
}

fn storage(object: &Value, path: &[&str]) -> Quantity {
    Quantity::parse(object.str_at(path)).unwrap_or_else(|_| Quantity::new(0))
}

fn given(object: &Value, path: &[&str]) -> bool {
    object.path(path).is_some_and(|value| !value.is_null())
}

impl Volumes {
    /// The current state of a PersistentVolumeClaim; None: it is deleted.
    pub fn put_claim(&mut self, namespace: &str, name: &str, object: Option<&Value>) {
        let key = (Str::from(namespace), Str::from(name));
        let Some(object) = object else {
            self.claims.remove(&key);
            return;
        };
        let text = |path: &[&str]| Str::from(object.str_at(path));
        let claim = Claim {
            volume: text(&["spec", "volumeName"]),
            bound: object.str_at(&["status", "phase"]) == "Bound",
            deleting: given(object, &["metadata", "deletionTimestamp"]),
            chosen: text(&["metadata", "annotations", SELECTED_NODE]),
            class: text(&["spec", "storageClassName"]),
            modes: texts(object, &["spec", "accessModes"]),
            storage: storage(object, &["spec", "resources", "requests", "storage"]),
            selector: object
                .path(&["spec", "selector"])
                .filter(|selector| !selector.is_null())
                .and_then(|selector| LabelSelector::from_value(selector).ok()),
        };
        self.claims.insert(key, claim);
    }

    /// The current state of a PersistentVolume; None: it is deleted.
    pub fn put_volume(&mut self, name: &str, object: Option<&Value>) {
        let Some(object) = object else {
            self.volumes.remove(name);
            return;
        };
        let terms = object.path(&["spec", "nodeAffinity", "required", "nodeSelectorTerms"]).and_then(Value::as_list);
        let volume = Volume {
            terms: terms.map(|terms| terms.iter().map(Term::of).collect()),
            free: object.str_at(&["status", "phase"]) == "Available" && !given(object, &["spec", "claimRef"]),
            class: Str::from(object.str_at(&["spec", "storageClassName"])),
            modes: texts(object, &["spec", "accessModes"]),
            storage: storage(object, &["spec", "capacity", "storage"]),
            zones: object.path(&["metadata", "labels"]).map(volume_zone::zones).unwrap_or_default(),
            labels: object.path(&["metadata", "labels"]).cloned().unwrap_or_default(),
            attachment: object
                .path(&["spec", "csi"])
                .filter(|source| !source.is_null())
                .map(|source| (Str::from(source.str_at(&["driver"])), Str::from(source.str_at(&["volumeHandle"])))),
        };
        self.volumes.insert(Str::from(name), volume);
    }

    /// The current state of a StorageClass; None: it is deleted.
    pub fn put_class(&mut self, name: &str, object: Option<&Value>) {
        let Some(object) = object else {
            self.classes.remove(name);
            return;
        };
        let class = Class {
            waits: object.str_at(&["volumeBindingMode"]) == "WaitForFirstConsumer",
            provisioner: Str::from(object.str_at(&["provisioner"])),
            topologies: items(object, "allowedTopologies").iter().map(topology).collect(),
        };
        self.classes.insert(Str::from(name), class);
    }

    /// The requirements of the pod's claims on its node. Errors: why no node is suitable now, in kube-scheduler's
    /// words.
    pub fn needs(&self, pod: &Pod) -> Result<Needs, String> {
        let mut needs = Needs::default();
        for name in &pod.claims {
            let claim = self.claims.get(&(pod.namespace.clone(), name.clone()));
            let claim = claim.ok_or_else(|| format!("persistentvolumeclaim {name:?} not found"))?;
            if claim.deleting {
                return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
            }
            if claim.modes.iter().any(|mode| mode == ONE_POD) {
                needs.exclusive.push((pod.namespace.clone(), name.clone()));
            }
            needs.attaches.extend(self.attachment(&(pod.namespace.clone(), name.clone())));
            if claim.bound {
                let volume = self.volumes.get(&claim.volume).ok_or_else(|| {
                    format!("PersistentVolumeClaim {name:?} bound to non-existent PersistentVolume {:?}", claim.volume)
                })?;
                needs.reaches.extend(volume.terms.clone().map(|terms| Reach { terms, bound: true }));
                needs.zones.extend(volume.zones.iter().cloned());
                continue;
            }
            let class = self.classes.get(&claim.class).filter(|class| class.waits && claim.volume.is_empty());
            let class = class.ok_or("pod has unbound immediate PersistentVolumeClaims")?;
            needs.unbound.push(name.clone());
            if !claim.chosen.is_empty() {
                needs.reaches.push(Reach { terms: vec![Term::named(&claim.chosen)], bound: false });
            } else if class.provisioner == NO_PROVISIONER {
                needs.reaches.extend(self.candidates(claim).map(|terms| Reach { terms, bound: false }));
            } else if !class.topologies.is_empty() {
                let terms = self.candidates(claim).map(|free| [free, class.topologies.clone()].concat());
                needs.reaches.extend(terms.map(|terms| Reach { terms, bound: false }));
            }
        }
        Ok(needs)
    }

    /// The nodes of the volumes that a claim could get; None: at least one is available everywhere.
    fn candidates(&self, claim: &Claim) -> Option<Vec<Term>> {
        let mut found = Vec::new();
        let fit = self.volumes.values().filter(|volume| {
            volume.free
                && volume.class == claim.class
                && volume.storage >= claim.storage
                && claim.modes.iter().all(|mode| volume.modes.contains(mode))
                && claim.selector.as_ref().is_none_or(|selector| selector.matches(&volume.labels))
        });
        for volume in fit {
            found.extend(volume.terms.clone()?);
        }
        found.sort();
        Some(found)
    }

    /// Whether the claim is bound to its volume.
    pub fn is_bound(&self, namespace: &Str, name: &Str) -> bool {
        self.claims.get(&(namespace.clone(), name.clone())).is_some_and(|claim| claim.bound)
    }

    /// Whether the claim waits for a volume on its chosen node. If a provisioner cannot create one there, it removes
    /// the choice.
    pub fn is_told(&self, namespace: &Str, name: &Str, node: &str) -> bool {
        self.claims.get(&(namespace.clone(), name.clone())).is_some_and(|claim| claim.bound || claim.chosen == node)
    }

    /// Driver and name of a claim's volume, if it has to be attached. A volume that does not exist yet counts for the
    /// driver that will create it.
    fn attachment(&self, claim: &ClaimName) -> Option<Attachment> {
        let found = self.claims.get(claim)?;
        if let Some(volume) = self.volumes.get(&found.volume) {
            return volume.attachment.clone();
        }
        let provisioner = self.classes.get(&found.class)?.provisioner.clone();
        Some((provisioner, Str::from(format!("{}/{}", claim.0, claim.1))))
    }

    /// Whether the node may have these volumes attached, besides those that it has already.
    pub fn may_attach(&self, node: &str, wanted: &[Attachment]) -> bool {
        self.attachments.allow(
            node,
            wanted,
            |claim| self.attachment(claim),
            |volume| self.volumes.get(volume).and_then(|volume| volume.attachment.clone()),
        )
    }
}
