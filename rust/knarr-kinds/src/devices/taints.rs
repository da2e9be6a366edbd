//! Sets `timeAdded` in the taints of ResourceSlices and DeviceTaintRules.

use knarr_base::WallTime;
use knarr_schema::behavior::{Behavior, Cluster};
use knarr_schema::metadata;
use knarr_value::Value;

use crate::{list_at_mut, text};

pub struct TaintTimes;

impl Behavior for TaintTimes {
    /// Sets `timeAdded` to the current time if it is missing, or if an update changes a DeviceTaintRule's effect and
    /// leaves `timeAdded` unchanged.
    fn mutate(&self, _: &dyn Cluster, new: &mut Value, old: Option<&Value>, _: &str, now: WallTime) {
        let stamp = |taint: &mut Value, old: Option<&Value>| {
            let is_outdated = old.is_some_and(|old| {
                text(old, "effect") != text(taint, "effect") && text(old, "timeAdded") == text(taint, "timeAdded")
            });
            if is_outdated || text(taint, "timeAdded").is_empty() {
                taint.set_path(&["timeAdded"], metadata::timestamp(now));
            }
        };
        if let Some(taint) = new.path_mut(&["spec", "taint"]) {
            stamp(taint, old.and_then(|old| old.path(&["spec", "taint"])));
        }
        for device in list_at_mut(new, &["spec", "devices"]) {
            list_at_mut(device, &["taints"]).iter_mut().for_each(|taint| stamp(taint, None));
        }
    }
}
