//! Starts and ends the pods of one node that is no agent, with one request for each step in `pod.rs`.
//!
//! Only a hash of the uid and the last step are kept for each pod. A pod that does not belong to the load test never
//! starts, but can be deleted.
//! In a load test, a pod becomes Ready only once its readiness gates are open.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use http::Method;
use knarr_client::ApiRequest;
use serde_json::{Value, json};

use super::pod::{Event, Pod, PodStage, Step};
use super::{Fleet, Node, STRATEGIC_MERGE_PATCH, TIMEOUT};
use crate::sample::{RequestFailure, json_call, send};
use crate::watch::Listener;

/// The delay before a failed pod write is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The pods of one load test.
pub struct OwnPods {
    run: String,
    namespaces: HashSet<String, FixedState>,
}

impl OwnPods {
    /// Selects the pods in `namespaces`, and also the pods whose node selector names `run`.
    pub fn new(run: String, namespaces: Vec<String>) -> Self {
        Self { run, namespaces: namespaces.into_iter().collect() }
    }

    pub(super) fn contains(&self, pod: &Pod<'_>) -> bool {
        self.namespaces.contains(&*pod.metadata.namespace) || pod.spec.node_selector.run == self.run
    }
}

/// Processes the watch of one node's pods.
pub struct HollowKubelet {
    fleet: Arc<Fleet>,
    node: Arc<Node>,
    stages: Vec<(u64, PodStage)>,
    /// An incomplete line.
    rest: Vec<u8>,
}

impl HollowKubelet {
    pub fn new(fleet: Arc<Fleet>, node: Arc<Node>) -> Self {
        Self { fleet, node, stages: Vec::new(), rest: Vec::new() }
    }

    fn handle_line(&mut self, line: &[u8]) {
        // Skip lines that do not parse as a pod event, such as errors.
        let Ok(Event { kind, object: mut pod }) = serde_json::from_slice(line) else { return };
        let uid = pod.uid_hash();
        match &*kind {
            "ADDED" | "MODIFIED" => {}
            "DELETED" => return self.stages.retain(|(known, _)| *known != uid),
            _ => return,
        }
        if !self.fleet.prepare_pod(&mut pod) {
            return;
        }
        let Some(step) = pod.next_step(false) else { return };
        let stage = step.stage();
        match self.stages.iter_mut().find(|(known, _)| *known == uid) {
            Some((_, done)) if *done >= stage => return,
            Some((_, done)) => *done = stage,
            None => self.stages.push((uid, stage)),
        }
        let (wait, work) = plan_write(&pod, step, self.fleet.plan.pod_start, || self.fleet.next_pod_address());
        let (fleet, node) = (self.fleet.clone(), self.node.clone());
        let delay = fleet.stats.clock.sleep(wait);
        tokio::spawn(async move {
            delay.await;
            send_pod_write(&fleet, &node, work).await;
        });
    }
}

impl Listener for HollowKubelet {
    fn on_reset(&mut self) {
        self.stages = Vec::new();
    }

    fn on_open(&mut self) {
        self.rest = Vec::new();
    }

    fn on_chunk(&mut self, chunk: &[u8]) {
        for line in chunk.split_inclusive(|byte| *byte == b'\n') {
            if !line.ends_with(b"\n") {
                self.rest.extend_from_slice(line);
            } else if self.rest.is_empty() {
                self.handle_line(line);
            } else {
                let start = std::mem::take(&mut self.rest);
                self.handle_line(&[&start, line].concat());
            }
        }
    }
}

/// A pod write that is due later. The request is built only when it is sent, because it contains the current time.
enum PodWrite {
    Delete { path: String, uid: String },
    Report { path: String, uid: String, containers: Vec<[String; 2]>, address: u32, exit: Option<i32>, is_gated: bool },
    Ready { path: String, uid: String },
}

/// The write of a step, and when it is due.
fn plan_write(pod: &Pod<'_>, step: Step, start: Duration, address: impl FnOnce() -> u32) -> (Duration, PodWrite) {
    let path = format!("/api/v1/namespaces/{}/pods/{}", pod.metadata.namespace, pod.metadata.name);
    let uid = pod.metadata.uid.to_string();
    let (wait, exit) = match step {
        Step::Start => (start, None),
        Step::PassGates => return (Duration::ZERO, PodWrite::Ready { path: path + "/status", uid }),
        Step::End { after, code } => (after, Some(code)),
        Step::Stop { code } => (Duration::ZERO, Some(code)),
        Step::Delete => return (Duration::ZERO, PodWrite::Delete { path, uid }),
    };
    let containers = pod.spec.containers.iter().map(|each| [each.name.to_string(), each.image.to_string()]).collect();
    let address = if exit.is_none() { address() } else { 0 };
    let work = PodWrite::Report { path: path + "/status", uid, containers, address, exit, is_gated: pod.is_gated() };
    (wait, work)
}

/// Sends a write, and retries while the server is unavailable.
async fn send_pod_write(fleet: &Fleet, node: &Node, work: PodWrite) {
    while node.is_running() && !fleet.is_stopped() {
        let node_address = fleet.node_address(node.number);
        let call = build_request(&work, &fleet.stats.clock.wall_time().rfc3339(), node_address);
        let sent = {
            // The semaphore is never closed.
            let _permit = fleet.permits.acquire().await;
            send(&node.client, &call).await
        };
        match sent {
            // The pod is gone, or was replaced.
            Ok(_) | Err(RequestFailure { code: 404 | 409, .. }) => return,
            Err(failure) => {
                fleet.stats.last_error.set(&failure);
                if !matches!(failure.code, 0 | 429 | 500..) {
                    return;
                }
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn build_request(work: &PodWrite, now: &str, node_address: u32) -> ApiRequest {
    match work {
        PodWrite::Delete { path, uid } => deletion(path, uid),
        PodWrite::Report { path, uid, containers, address, exit, is_gated } => {
            status_patch(path, uid, &build_pod_status(uid, containers, *address, *exit, *is_gated, now, node_address))
        }
        PodWrite::Ready { path, uid } => {
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": now});
            status_patch(path, uid, &json!({"conditions": [ready]}))
        }
    }
}

pub(super) fn deletion(path: &str, uid: &str) -> ApiRequest {
    let options =
        json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
    json_call(Method::DELETE, path.to_owned(), options.to_string(), TIMEOUT)
}

pub(super) fn status_patch(path: &str, uid: &str, status: &Value) -> ApiRequest {
    let body = json!({"metadata": {"uid": uid}, "status": status}).to_string();
    ApiRequest { content_type: STRATEGIC_MERGE_PATCH, ..json_call(Method::PATCH, path.to_owned(), body, TIMEOUT) }
}

/// The status of a pod that is running, or has ended with an exit code.
fn build_pod_status(
    uid: &str,
    containers: &[[String; 2]],
    address: u32,
    exit: Option<i32>,
    is_gated: bool,
    now: &str,
    node_address: u32,
) -> Value {
    let ready = exit.is_none();
    let state = match exit {
        None => json!({"running": {"startedAt": now}}),
        Some(code) => {
            let reason = if code == 0 { "Completed" } else { "Error" };
            json!({"running": null, "terminated": {"exitCode": code, "reason": reason, "finishedAt": now}})
        }
    };
    let container = |[name, image]: &[String; 2]| {
        json!({
            "name": name, "image": image, "imageID": image, "containerID": format!("hollow://{uid}/{name}"),
            "ready": ready, "started": ready, "restartCount": 0, "state": state,
        })
    };
    let condition = |kind: &str, status: bool| {
        let status = if status { "True" } else { "False" };
        json!({"type": kind, "status": status, "lastTransitionTime": now})
    };
    let conditions = [
        condition("PodReadyToStartContainers", ready),
        condition("Initialized", true),
        condition("Ready", ready && !is_gated),
        condition("ContainersReady", ready),
    ];
    let containers: Vec<Value> = containers.iter().map(container).collect();
    let mut status = json!({"conditions": conditions, "containerStatuses": containers});
    match exit {
        None => {
            let address = Ipv4Addr::from(address).to_string();
            status["phase"] = "Running".into();
            status["startTime"] = now.into();
            status["podIPs"] = json!([{"ip": address}]);
            status["podIP"] = address.into();
            status["hostIP"] = Ipv4Addr::from(node_address).to_string().into();
            status["hostIPs"] = json!([{"ip": status["hostIP"]}]);
        }
        Some(code) => status["phase"] = if code == 0 { "Succeeded" } else { "Failed" }.into(),
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_after(step: Step, gate: &str) -> Value {
        let spec = json!({"containers": [{"name": "c", "image": "i"}], "readinessGates": [{"conditionType": "gate"}]});
        let text = json!({"spec": spec, "status": {"conditions": [{"type": "gate", "status": gate}]}}).to_string();
        let (_, work) = plan_write(&serde_json::from_str(&text).expect("a pod"), step, Duration::ZERO, || 1);
        serde_json::from_slice::<Value>(&build_request(&work, "now", 1).body).expect("JSON")["status"].take()
    }

    #[test]
    fn a_started_pod_is_ready_only_if_its_gate_is_open() {
        for gate in ["False", "True"] {
            let status = status_after(Step::Start, gate);
            assert_eq!((&status["phase"], &status["containerStatuses"][0]["ready"]), (&"Running".into(), &true.into()));
            assert_eq!(status["conditions"][2], json!({"type": "Ready", "status": gate, "lastTransitionTime": "now"}));
        }
    }

    #[test]
    fn an_ended_pod_has_its_exit_code() {
        let status = status_after(Step::Stop { code: 3 }, "True");
        assert_eq!(status["phase"], "Failed");
        assert_eq!(status["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3);
    }
}
