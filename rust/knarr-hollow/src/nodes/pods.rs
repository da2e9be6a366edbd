//! Acts as the kubelet for the pods of one node. Pods start after some time, terminate if an annotation says so, and
//! are removed when they are deleted.
//!
//! ```text
//!   Pending --start seconds--> Running, Ready --knarr.dev/exit-after seconds--> Succeeded or Failed, if knarr.dev/exit-code is set
//!      any of them, deletionTimestamp set --> Failed, if a Job waits for its end --> removed
//! ```
//!
//! Only a hash of the uid and the last step are kept for each pod. A pod that does not belong to the load test never
//! starts, but can be deleted.
//! In a load test, a pod becomes Ready only once its readiness gates are open.

use std::borrow::Cow;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use http::Method;
use knarr_client::ApiRequest;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{Fleet, Node, STRATEGIC_MERGE_PATCH, TIMEOUT};
use crate::sample::{RequestFailure, json_call, send};
use crate::watch::{Listener, end_pause};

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

    fn contains(&self, pod: &Pod<'_>) -> bool {
        self.namespaces.contains(&*pod.metadata.namespace) || pod.spec.node_selector.run == self.run
    }
}

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    object: Pod<'a>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Pod<'a> {
    #[serde(borrow)]
    metadata: Meta<'a>,
    #[serde(borrow)]
    spec: Spec<'a>,
    #[serde(borrow)]
    status: Status<'a>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Meta<'a> {
    namespace: Cow<'a, str>,
    name: Cow<'a, str>,
    uid: Cow<'a, str>,
    deletion_timestamp: Option<Cow<'a, str>>,
    finalizers: Vec<Cow<'a, str>>,
    annotations: Option<Annotations<'a>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Annotations<'a> {
    #[serde(rename = "knarr.dev/exit-code")]
    exit_code: Option<Cow<'a, str>>,
    #[serde(rename = "knarr.dev/exit-after")]
    exit_after: Option<Cow<'a, str>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Spec<'a> {
    #[serde(borrow)]
    containers: Vec<Container<'a>>,
    node_selector: NodeSelector<'a>,
    readiness_gates: Vec<ReadinessGate<'a>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct ReadinessGate<'a> {
    condition_type: Cow<'a, str>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct NodeSelector<'a> {
    #[serde(rename = "knarr.dev/load")]
    run: Cow<'a, str>,
}

#[derive(Deserialize)]
struct Container<'a> {
    name: Cow<'a, str>,
    #[serde(default)]
    image: Cow<'a, str>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Status<'a> {
    phase: Cow<'a, str>,
    #[serde(borrow)]
    conditions: Vec<Condition<'a>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    status: Cow<'a, str>,
}

impl Pod<'_> {
    fn has_condition(&self, kind: &str) -> bool {
        self.status.conditions.iter().any(|each| each.kind == kind && each.status == "True")
    }

    fn is_gated(&self) -> bool {
        self.spec.readiness_gates.iter().any(|gate| !self.has_condition(&gate.condition_type))
    }

    fn has_just_passed_its_gates(&self) -> bool {
        !self.spec.readiness_gates.is_empty() && !self.is_gated() && !self.has_condition("Ready")
    }
}

/// The finalizer of a Job's pods. Only these pods report a final phase when deleted, because the Job may wait for that
/// phase.
const JOB_TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The exit code after SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;

/// The last lifecycle step that was started for a pod. The variants are in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PodStage {
    Starting,
    PassingGates,
    Ending,
    Stopping,
    Deleting,
}

/// Processes the watch of one node's pods.
pub struct HollowKubelet {
    fleet: Arc<Fleet>,
    node: Arc<Node>,
    /// Set if the node imitates an agent. Holds the time at which the node may open its watches of other kinds.
    turn: Option<watch::Sender<Option<Instant>>>,
    stages: Vec<(u64, PodStage)>,
    /// An incomplete line.
    rest: Vec<u8>,
}

impl HollowKubelet {
    pub fn new(fleet: Arc<Fleet>, node: Arc<Node>, turn: Option<watch::Sender<Option<Instant>>>) -> Self {
        Self { fleet, node, turn, stages: Vec::new(), rest: Vec::new() }
    }

    fn handle_line(&mut self, line: &[u8]) {
        // Skip lines that do not parse as a pod event, such as errors.
        let Ok(Event { kind, object: mut pod }) = serde_json::from_slice(line) else { return };
        let uid = hash(&pod.metadata.uid);
        match &*kind {
            "ADDED" | "MODIFIED" => {}
            "DELETED" => return self.stages.retain(|(known, _)| *known != uid),
            _ => return,
        }
        let plan = &self.fleet.plan;
        let is_foreign = plan.own_pods.as_ref().is_some_and(|own| !own.contains(&pod));
        if is_foreign && pod.metadata.deletion_timestamp.is_none() {
            return;
        }
        if plan.own_pods.is_none() {
            // Ignore readiness gates, because a test cluster lacks the controllers that would set their conditions.
            pod.spec.readiness_gates.clear();
        }
        let Some((stage, wait, work)) = next_step(&pod, plan.pod_start, || self.fleet.next_pod_address()) else {
            return;
        };
        match self.stages.iter_mut().find(|(known, _)| *known == uid) {
            Some((_, done)) if *done >= stage => return,
            Some((_, done)) => *done = stage,
            None => self.stages.push((uid, stage)),
        }
        if let Some(turn) = self.turn.as_ref().filter(|_| stage == PodStage::Starting) {
            end_pause(turn);
        }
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

    fn count_nodes(&self) -> usize {
        self.fleet.nodes.read().len()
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

fn hash(text: &str) -> u64 {
    use std::hash::BuildHasher;
    FixedState::default().hash_one(text)
}

/// A pod write that is due later. The request is built only when it is sent, because it contains the current time.
enum PodWrite {
    Delete { path: String, uid: String },
    Report { path: String, uid: String, containers: Vec<[String; 2]>, address: u32, exit: Option<i32>, is_gated: bool },
    Ready { path: String, uid: String },
}

/// The next step of a pod, and when it is due.
fn next_step(pod: &Pod<'_>, start: Duration, address: impl FnOnce() -> u32) -> Option<(PodStage, Duration, PodWrite)> {
    let meta = &pod.metadata;
    let path = format!("/api/v1/namespaces/{}/pods/{}", meta.namespace, meta.name);
    let uid = meta.uid.to_string();
    let is_deleted = meta.deletion_timestamp.is_some();
    let is_tracked = meta.finalizers.iter().any(|name| name == JOB_TRACKING);
    let (stage, wait, exit) = match &*pod.status.phase {
        "Pending" | "Running" if is_deleted && is_tracked => {
            (PodStage::Stopping, Duration::ZERO, Some(SIGKILL_EXIT_CODE))
        }
        _ if is_deleted => return Some((PodStage::Deleting, Duration::ZERO, PodWrite::Delete { path, uid })),
        "Pending" => (PodStage::Starting, start, None),
        "Running" if pod.has_just_passed_its_gates() => {
            return Some((PodStage::PassingGates, Duration::ZERO, PodWrite::Ready { path: path + "/status", uid }));
        }
        "Running" => {
            let given = meta.annotations.as_ref()?;
            let code = given.exit_code.as_ref()?.parse().ok()?;
            let after = given.exit_after.as_ref().and_then(|text| text.parse().ok()).unwrap_or(0.0);
            (PodStage::Ending, Duration::try_from_secs_f64(after).unwrap_or_default(), Some(code))
        }
        _ => return None,
    };
    let containers = pod.spec.containers.iter().map(|each| [each.name.to_string(), each.image.to_string()]).collect();
    let address = if exit.is_none() { address() } else { 0 };
    let work = PodWrite::Report { path: path + "/status", uid, containers, address, exit, is_gated: pod.is_gated() };
    Some((stage, wait, work))
}

/// Sends a write, and retries while the server is unavailable.
async fn send_pod_write(fleet: &Fleet, node: &Node, work: PodWrite) {
    while node.is_running() && !fleet.is_stopped() {
        let node_address = fleet.plan.node_address_base.wrapping_add(node.number);
        let call = build_request(&work, &fleet.stats.clock.wall_time().rfc3339(), node_address);
        let sent = {
            // The semaphore is never closed.
            let _permit = fleet.permits.acquire().await;
            send(node.client(), &call).await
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
        PodWrite::Delete { path, uid } => {
            let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
            json_call(Method::DELETE, path.clone(), options.to_string(), TIMEOUT)
        }
        PodWrite::Report { path, uid, containers, address, exit, is_gated } => {
            status_patch(path, uid, &build_pod_status(uid, containers, *address, *exit, *is_gated, now, node_address))
        }
        PodWrite::Ready { path, uid } => {
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": now});
            status_patch(path, uid, &json!({"conditions": [ready]}))
        }
    }
}

fn status_patch(path: &str, uid: &str, status: &Value) -> ApiRequest {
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

    fn pod(phase: &str, meta: &str) -> String {
        format!(
            r#"{{"type":"ADDED","object":{{"metadata":{{"name":"a","namespace":"n","uid":"u"{meta}}},
            "spec":{{"containers":[{{"name":"c","image":"i"}}]}},"status":{{"phase":"{phase}"}}}}}}"#
        )
    }

    fn decided(text: &str) -> Option<(PodStage, Duration, Value)> {
        let event: Event<'_> = serde_json::from_str(text).expect("an event");
        let (stage, wait, work) = next_step(&event.object, Duration::from_secs(3), || 1)?;
        let body = build_request(&work, "now", 1).body;
        Some((stage, wait, serde_json::from_slice(&body).expect("JSON")))
    }

    #[test]
    fn a_pod_starts_ends_as_its_annotations_say_and_goes() {
        let (stage, wait, body) = decided(&pod("Pending", "")).expect("work");
        assert_eq!((stage, wait.as_secs()), (PodStage::Starting, 3));
        assert_eq!(body["status"]["phase"], "Running");
        assert_eq!(body["status"]["containerStatuses"][0]["ready"], true);

        assert!(decided(&pod("Running", "")).is_none());
        let annotations = r#","annotations":{"knarr.dev/exit-code":"3","knarr.dev/exit-after":"1.5","other":"x"}"#;
        let (stage, wait, body) = decided(&pod("Running", annotations)).expect("work");
        assert_eq!((stage, wait.as_millis()), (PodStage::Ending, 1500));
        assert_eq!(body["status"]["phase"], "Failed");
        assert_eq!(body["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3);
        assert!(decided(&pod("Failed", annotations)).is_none());

        let (stage, _, body) = decided(&pod("Failed", r#","deletionTimestamp":"2026-01-01T00:00:00Z""#)).expect("work");
        assert_eq!((stage, &body["gracePeriodSeconds"]), (PodStage::Deleting, &Value::from(0)));
    }

    #[test]
    fn a_pod_is_ready_only_once_its_gate_is_open() {
        let ready_after = |phase: &str, gate: &str| {
            let conditions = format!(r#""status":{{"conditions":[{{"type":"gate","status":"{gate}"}}],"#);
            let text = pod(phase, "").replace(r#""spec":{"#, r#""spec":{"readinessGates":[{"conditionType":"gate"}],"#);
            let (_, _, body) = decided(&text.replace(r#""status":{"#, &conditions))?;
            let ready = body["status"]["conditions"].as_array()?.iter().find(|each| each["type"] == "Ready")?;
            Some(ready["status"] == "True")
        };
        assert_eq!(ready_after("Pending", "False"), Some(false));
        assert_eq!(ready_after("Pending", "True"), Some(true));
        assert_eq!(ready_after("Running", "False"), None);
        assert_eq!(ready_after("Running", "True"), Some(true));
    }

    #[test]
    fn a_deleted_pod_of_a_job_fails_before_it_goes() {
        let deleted = format!(r#","deletionTimestamp":"2026-01-01T00:00:00Z","finalizers":["{JOB_TRACKING}"]"#);
        let (stage, _, body) = decided(&pod("Running", &deleted)).expect("work");
        assert_eq!((stage, &body["status"]["phase"]), (PodStage::Stopping, &Value::from("Failed")));
        assert_eq!(decided(&pod("Failed", &deleted)).expect("work").0, PodStage::Deleting);
    }
}
