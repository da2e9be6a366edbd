//! Initializes a new pod's status, and preserves server-set fields on status updates.

use std::collections::BTreeMap;

use knarr_schema::prepare::set_or_remove;
use knarr_schema::rules::NULL;
use knarr_value::{Map, Value, value};

use crate::{list, text};

/// Sets a new pod's status: phase Pending, its QoS class, and PodScheduled=False if it has scheduling gates.
pub fn initialize_status(pod: &mut Value, _old: Option<&Value>) {
    let mut status = Map::new();
    status.insert("phase", "Pending");
    let gated = pod.path(&["spec", "schedulingGates"]).and_then(Value::as_list).is_some_and(|gates| !gates.is_empty());
    if gated {
        let condition = value!({
            "type": "PodScheduled",
            "status": "False",
            "lastProbeTime": null,
            "lastTransitionTime": null,
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        });
        status.insert("conditions", vec![condition]);
    }
    status.insert("qosClass", knarr_pod::qos::class(pod.get("spec").unwrap_or(&NULL)));
    if let Some(map) = pod.as_map_mut() {
        map.insert("status", Value::Map(status));
    }
}

/// Prepares a status update. Restores the QoS class and the observed generations if the update omits them, and syncs
/// the pod IPs.
pub fn prepare_update(pod: &mut Value, old: Option<&Value>) {
    let class = old.map_or("", |old| old.str_at(&["status", "qosClass"])).to_string();
    let missing = pod.str_at(&["status", "qosClass"]).is_empty();
    if missing && !class.is_empty() {
        set_or_remove(pod, &["status".into(), "qosClass".into()], Value::from(class));
    }
    sync_pod_ips(pod);
    if let Some(status) = pod.get_mut("status") {
        keep_observed_generations(status, old.and_then(|old| old.get("status")).unwrap_or(&NULL));
    }
}

/// Restores `observedGeneration` in the status and its conditions if an older client omitted it.
fn keep_observed_generations(status: &mut Value, old: &Value) {
    const FIELD: &str = "observedGeneration";
    let keep = |new: &mut Value, old: &Value| {
        if let (None, Some(generation)) = (new.get(FIELD), old.get(FIELD)) {
            new.set_path(&[FIELD], generation.clone());
        }
    };
    keep(status, old);
    let mut stored: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for condition in list(old, "conditions").iter().rev() {
        stored.entry(text(condition, "type")).or_default().push(condition);
    }
    for condition in status.get_mut("conditions").and_then(Value::as_list_mut).into_iter().flatten() {
        if let Some(old) = stored.get_mut(text(condition, "type")).and_then(Vec::pop) {
            keep(condition, old);
        }
    }
}

/// Keeps `podIP` and `podIPs` consistent, like core v1's conversions. If they disagree, `podIP` wins.
fn sync_pod_ips(pod: &mut Value) {
    let pod_ip = pod.str_at(&["status", "podIP"]).to_string();
    let listed = pod.path(&["status", "podIPs"]).and_then(Value::as_list);
    let first = listed.and_then(<[_]>::first).map_or("", |first| first.str_at(&["ip"])).to_string();
    if pod_ip.is_empty() && !first.is_empty() {
        set_or_remove(pod, &["status".into(), "podIP".into()], Value::from(first));
    } else if !pod_ip.is_empty() && pod_ip != first {
        set_or_remove(pod, &["status".into(), "podIPs".into()], value!([{"ip": (pod_ip)}]));
    }
}
