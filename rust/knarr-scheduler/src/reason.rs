//! The reasons for which filters reject a node.

use knarr_value::Str;

/// Why a node was filtered out, in kube-scheduler's words.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RejectionReason {
    /// The pod's required affinity names other nodes, so no filter has run.
    NotNamed,
    Unschedulable,
    NodeName,
    Taint,
    Affinity,
    Ports,
    TooManyPods,
    Insufficient(Str),
    DiskInUse,
    ClaimInUse,
    TooManyVolumes,
    DriverMissing(Str),
    VolumeElsewhere,
    VolumeMissing,
    NoVolume,
    NoStorage,
    VolumeZone,
    NoTopology,
    Skewed,
    PodAffinity,
    PodAntiAffinity,
    ExistingAntiAffinity,
    Devices,
    DevicesElsewhere,
    InvalidDevicePool,
    DeviceSearchLimit,
    Features,
    /// The message of an external plugin.
    Other(Str),
}

impl std::fmt::Display for RejectionReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            RejectionReason::NotNamed => "node(s) didn't satisfy plugin(s) [NodeAffinity]",
            RejectionReason::Unschedulable => "node(s) were unschedulable",
            RejectionReason::NodeName => "node(s) didn't match the requested node name",
            RejectionReason::Taint => "node(s) had untolerated taint(s)",
            RejectionReason::Affinity => "node(s) didn't match Pod's node affinity/selector",
            RejectionReason::Ports => "node(s) didn't have free ports for the requested pod ports",
            RejectionReason::TooManyPods => "Too many pods",
            RejectionReason::Insufficient(resource) => return write!(f, "Insufficient {resource}"),
            RejectionReason::DiskInUse => "node(s) had no available disk",
            RejectionReason::ClaimInUse => {
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by \
                 another pod"
            }
            RejectionReason::TooManyVolumes => "node(s) exceed max volume count",
            RejectionReason::DriverMissing(name) => return write!(f, "{name} CSI driver is not installed on the node"),
            RejectionReason::VolumeElsewhere => "node(s) didn't match PersistentVolume's node affinity",
            RejectionReason::NoVolume => "node(s) didn't find available persistent volumes to bind",
            RejectionReason::VolumeMissing => {
                "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"
            }
            RejectionReason::NoStorage => "node(s) did not have enough free storage",
            RejectionReason::VolumeZone => "node(s) had no available volume zone",
            RejectionReason::NoTopology => {
                "node(s) didn't match pod topology spread constraints (missing required label)"
            }
            RejectionReason::Skewed => "node(s) didn't match pod topology spread constraints",
            RejectionReason::PodAffinity => "node(s) didn't match pod affinity rules",
            RejectionReason::PodAntiAffinity => "node(s) didn't match pod anti-affinity rules",
            RejectionReason::ExistingAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules",
            RejectionReason::Devices => "cannot allocate all claims",
            RejectionReason::DevicesElsewhere => "resourceclaim not available on the node",
            RejectionReason::InvalidDevicePool => "invalid resource pools were encountered",
            RejectionReason::DeviceSearchLimit => "timed out trying to allocate devices",
            RejectionReason::Features => "node(s) didn't match Pod's required features",
            RejectionReason::Other(why) => why.as_str(),
        })
    }
}

impl RejectionReason {
    /// Whether the node may become suitable if pods there are evicted.
    pub fn is_resolvable(&self) -> bool {
        use RejectionReason::{
            ClaimInUse, DiskInUse, DriverMissing, ExistingAntiAffinity, Insufficient, PodAntiAffinity, Ports, Skewed,
            TooManyPods, TooManyVolumes,
        };
        matches!(
            self,
            Ports
                | TooManyPods
                | Insufficient(_)
                | DiskInUse
                | ClaimInUse
                | TooManyVolumes
                | DriverMissing(_)
                | Skewed
                | PodAntiAffinity
                | ExistingAntiAffinity
        )
    }
}
