//! Reads the disks that a pod mounts without a claim.

use std::collections::BTreeSet;

use knarr_value::{Str, Value};

use super::{LIST_MAX, list_field};

/// A disk that a pod mounts without a claim.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Disk {
    kind: &'static str,
    /// The disk's identifier; `<pool>/<image>` for RBD.
    name: Str,
    /// The Ceph monitors of an RBD disk. They distinguish images of the same name in different clusters.
    monitors: BTreeSet<Str>,
    read_only: bool,
}

/// Returns the GCE, EBS, iSCSI and RBD disks of a PodSpec.
pub fn parse_inline_disks(spec: &Value) -> Vec<Disk> {
    let disk = |volume: &Value| {
        let one = |kind: &'static str, name: &str| {
            let source = volume.get(kind).filter(|source| !source.is_null())?;
            // Pods never share an EBS volume, not even for reading.
            let read_only =
                kind != "awsElasticBlockStore" && source.get("readOnly").and_then(Value::as_bool) == Some(true);
            Some(Disk { kind, name: Str::from(source.str_at(&[name])), monitors: BTreeSet::new(), read_only })
        };
        let rbd = || {
            let (disk, source) = (one("rbd", "image")?, volume.get("rbd")?);
            let monitors = list_field(source, "monitors").iter().filter_map(Value::as_str).map(Str::from).collect();
            let pool = Some(source.str_at(&["pool"])).filter(|pool| !pool.is_empty()).unwrap_or("rbd");
            Some(Disk { name: Str::from(format!("{pool}/{}", disk.name)), monitors, ..disk })
        };
        one("gcePersistentDisk", "pdName")
            .or_else(|| one("awsElasticBlockStore", "volumeID"))
            .or_else(|| one("iscsi", "iqn"))
            .or_else(rbd)
    };
    list_field(spec, "volumes").iter().filter_map(disk).take(LIST_MAX + 1).collect()
}

impl Disk {
    pub fn conflicts_with(&self, other: &Disk) -> bool {
        self.kind == other.kind
            && self.name == other.name
            && !(self.read_only && other.read_only)
            && (self.kind != "rbd" || !self.monitors.is_disjoint(&other.monitors))
    }
}
