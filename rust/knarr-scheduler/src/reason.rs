//! The reasons for which filters reject a node.

use knarr_value::Str;

/// Why a node was filtered out, in kube-scheduler's words.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Reason {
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
    /// The message of an external plugin.
    Other(Str),
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Reason::Unschedulable => "node(s) were unschedulable",
            Reason::NodeName => "node(s) didn't match the requested node name",
            Reason::Taint => "node(s) had untolerated taint(s)",
            Reason::Affinity => "node(s) didn't match Pod's node affinity/selector",
            Reason::Ports => "node(s) didn't have free ports for the requested pod ports",
            Reason::TooManyPods => "Too many pods",
            Reason::Insufficient(resource) => return write!(f, "Insufficient {resource}"),
            Reason::DiskInUse => "node(s) had no available disk",
            Reason::ClaimInUse => {
                "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by \
                 another pod"
            }
            Reason::TooManyVolumes => "node(s) exceed max volume count",
            Reason::VolumeElsewhere => "node(s) didn't match PersistentVolume's node affinity",
            Reason::NoVolume => "node(s) didn't find available persistent volumes to bind",
            Reason::VolumeMissing => "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)",
            Reason::NoStorage => "node(s) did not have enough free storage",
            Reason::VolumeZone => "node(s) had no available volume zone",
            Reason::NoTopology => "node(s) didn't match pod topology spread constraints (missing required label)",
            Reason::Skewed => "node(s) didn't match pod topology spread constraints",
            Reason::PodAffinity => "node(s) didn't match pod affinity rules",
            Reason::PodAntiAffinity => "node(s) didn't match pod anti-affinity rules",
            Reason::ExistingAntiAffinity => "node(s) didn't satisfy existing pods anti-affinity rules",
            Reason::Devices => "cannot allocate all claims",
            Reason::Other(why) => why.as_str(),
        })
    }
}

impl Reason {
    /// Whether the node may become suitable if pods there are evicted.
    pub fn is_resolvable(&self) -> bool {
        use Reason::{
            ClaimInUse, DiskInUse, ExistingAntiAffinity, Insufficient, PodAntiAffinity, Ports, Skewed, TooManyPods,
            TooManyVolumes,
        };
        matches!(
            self,
            Ports
                | TooManyPods
                | Insufficient(_)
                | DiskInUse
                | ClaimInUse
                | TooManyVolumes
                | Skewed
                | PodAntiAffinity
                | ExistingAntiAffinity
        )
    }
}
