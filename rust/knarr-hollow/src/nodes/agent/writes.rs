//! What an agent sends for a pod. `tests/cluster/agent/test_hollow_requests.py` compares this with the real agent.
//!
//! ```text
//!   start    a token; a list of the namespace's NetworkPolicies; after half a second, the status ContainerCreating;
//!            three Events for each container; the status Running; and with a readiness probe, the status Ready
//!   end      the final status
//!   deletion an Event for each container; the final status; the deletion without a grace period
//! ```

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use knarr_client::ApiRequest;
use serde_json::{Value, json};

use super::Agent;
use super::link::User;
use crate::nodes::TIMEOUT;
use crate::nodes::pod::{Container, Pod, Step};
use crate::nodes::pods::{deletion, status_patch};
use crate::sample::{RequestFailure, json_call, send};
use crate::watch::random_below;

/// An agent reports that a pod is being created only if that takes this long.
const PROGRESS_DELAY: Duration = Duration::from_millis(500);
/// The first and the longest pause before a failed write is repeated.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// A token is renewed after this part of its lifetime.
const TOKEN_RENEWAL_SHARE: f64 = 0.8;
const FORBIDDEN: u16 = 403;

/// A pod's token for its ServiceAccount.
pub struct Token {
    path: Box<str>,
    /// The members of the request's `spec`.
    spec: Box<str>,
    seconds: u32,
}

impl Token {
    pub fn all_of<'a>(pod: &'a Pod<'_>) -> impl Iterator<Item = Self> + 'a {
        pod.token_sources().map(|source| {
            let meta = &pod.metadata;
            let audiences = if source.audience.is_empty() { Value::Null } else { json!([source.audience]) };
            let bound = json!({"kind": "Pod", "apiVersion": "v1", "name": meta.name, "uid": meta.uid});
            let account = &pod.spec.service_account_name;
            Self {
                path: format!("/api/v1/namespaces/{}/serviceaccounts/{account}/token", meta.namespace).into(),
                spec: format!(r#""audiences":{audiences},"boundObjectRef":{bound}"#).into(),
                seconds: source.expiration_seconds,
            }
        })
    }

    /// The time until it is renewed.
    pub fn life(&self) -> Duration {
        Duration::from_secs(self.seconds.into()).mul_f64(TOKEN_RENEWAL_SHARE)
    }

    pub fn request(&self) -> ApiRequest {
        let Self { path, spec, seconds } = self;
        let head = r#""apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest""#;
        let body = format!(r#"{{{head},"spec":{{{spec},"expirationSeconds":{seconds}}}}}"#);
        json_call(Method::POST, path.to_string(), body, TIMEOUT)
    }
}

/// What the requests need to know of a pod.
pub struct PodPlan {
    namespace: String,
    name: String,
    uid: String,
    uid_hash: u64,
    generation: u64,
    /// The status of each container, without its state.
    containers: Vec<Value>,
    tokens: Vec<Token>,
    address: u32,
    is_running: bool,
    is_gated: bool,
    has_probe: bool,
}

#[derive(Clone, Copy)]
enum State {
    Creating,
    Running { is_ready: bool },
    Ended(i32),
}

impl PodPlan {
    pub fn new(pod: &Pod<'_>, address: u32) -> Self {
        let meta = &pod.metadata;
        Self {
            namespace: meta.namespace.to_string(),
            name: meta.name.to_string(),
            uid: meta.uid.to_string(),
            uid_hash: pod.uid_hash(),
            generation: meta.generation,
            containers: pod.spec.containers.iter().map(|each| container_status(&meta.uid, each)).collect(),
            tokens: Token::all_of(pod).collect(),
            address,
            is_running: pod.status.phase == "Running",
            is_gated: pod.is_gated(),
            has_probe: pod.spec.containers.iter().any(|each| each.readiness_probe.is_some()),
        }
    }

    fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/pods/{}", self.namespace, self.name)
    }

    fn status(&self, state: State, now: &str, node_address: u32) -> Value {
        let is_started = matches!(state, State::Running { .. });
        let is_ready = matches!(state, State::Running { is_ready: true });
        let (phase, container_state) = match state {
            State::Creating => ("Pending", json!({"waiting": {"reason": "ContainerCreating"}})),
            State::Running { .. } => ("Running", json!({"running": {"startedAt": now}})),
            State::Ended(code) => {
                let (phase, reason) = if code == 0 { ("Succeeded", "Completed") } else { ("Failed", "Error") };
                (
                    phase,
                    json!({"terminated": {"exitCode": code, "reason": reason, "startedAt": now, "finishedAt": now}}),
                )
            }
        };
        let mut containers = self.containers.clone();
        for container in &mut containers {
            container["state"] = container_state.clone();
            container["ready"] = is_ready.into();
            container["started"] = is_started.into();
        }
        let condition = |kind: &str, is_true: bool| {
            let status = if is_true { "True" } else { "False" };
            json!({"type": kind, "status": status, "lastTransitionTime": now, "observedGeneration": self.generation})
        };
        let conditions = [
            condition("PodReadyToStartContainers", is_started),
            condition("Initialized", true),
            condition("Ready", is_ready && !self.is_gated),
            condition("ContainersReady", is_ready),
        ];
        let mut status = json!({
            "phase": phase, "conditions": conditions, "containerStatuses": containers, "observedGeneration": self.generation,
        });
        if is_started {
            let (own, host) = (Ipv4Addr::from(self.address).to_string(), Ipv4Addr::from(node_address).to_string());
            status["podIPs"] = json!([{"ip": own}]);
            status["podIP"] = own.into();
            status["hostIPs"] = json!([{"ip": host}]);
            status["hostIP"] = host.into();
            status["startTime"] = now.into();
        }
        // The totals of several containers are left out, because this crate cannot add quantities.
        if let [only] = &self.containers[..] {
            status["resources"] = only["resources"].clone();
            status["allocatedResources"] = only["allocatedResources"].clone();
        }
        status
    }
}

fn container_status(uid: &str, container: &Container<'_>) -> Value {
    let mounts = container.volume_mounts.iter().map(|mount| {
        let mut status = json!({"name": mount.name, "mountPath": mount.mount_path});
        if mount.read_only {
            status["readOnly"] = true.into();
            status["recursiveReadOnly"] = "Disabled".into();
        }
        status
    });
    json!({
        "name": container.name, "image": container.image, "imageID": format!("sha256:{:064}", 0), "restartCount": 0,
        "containerID": format!("hollow://{uid}/{}", container.name), "volumeMounts": mounts.collect::<Vec<_>>(),
        "resources": container.resources, "allocatedResources": container.resources["requests"],
    })
}

/// Sends the requests of one step.
pub async fn run(agent: Arc<Agent>, pod: PodPlan, step: Step) {
    let writer = Writer { agent, pod };
    let clock = &writer.agent.fleet.stats.clock;
    match step {
        Step::Start => writer.start().await,
        Step::PassGates => {
            let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": clock.wall_time().rfc3339()});
            writer.patch_status(&json!({"conditions": [ready]})).await;
        }
        Step::End { after, code } => {
            clock.sleep(after).await;
            writer.report(State::Ended(code)).await;
        }
        Step::Stop { code } => {
            if writer.pod.is_running {
                writer.record_events("Killing", |container| format!("Stopping container {}", container["name"]));
            }
            writer.report(State::Ended(code)).await;
        }
        Step::Delete => writer.write(&deletion(&writer.pod.path(), &writer.pod.uid)).await,
    }
}

/// Sends a request that is not repeated.
pub async fn send_once(agent: Arc<Agent>, call: ApiRequest) {
    // The namespace may be being deleted, and then refuses new objects.
    if let Err(failure @ RequestFailure { code: ..FORBIDDEN | 405.., .. }) = send(agent.requests(), &call).await {
        agent.record(&failure);
    }
}

struct Writer {
    agent: Arc<Agent>,
    pod: PodPlan,
}

impl Writer {
    async fn start(&self) {
        let (clock, pod_start) = (&self.agent.fleet.stats.clock, self.agent.fleet.plan.pod_start);
        self.agent.wait_until_listed(Some(self.pod.uid_hash)).await;
        for token in &self.pod.tokens {
            // Kubernetes refuses the token until its authorizer has seen the pod's binding.
            self.send_as(User::Node, &token.request(), true).await;
        }
        if self.agent.feed.is_some() {
            let path = format!("/apis/networking.k8s.io/v1/namespaces/{}/networkpolicies", self.pod.namespace);
            self.send_as(User::Proxy, &json_call(Method::GET, path, String::new(), TIMEOUT), false).await;
        }
        let started = clock.sleep(pod_start);
        if pod_start >= PROGRESS_DELAY {
            clock.sleep(PROGRESS_DELAY).await;
            self.report(State::Creating).await;
        }
        started.await;
        self.record_events("Pulled", |each| format!("Container image {} already present on machine", each["image"]));
        self.record_events("Created", |_| "Container created".to_owned());
        self.record_events("Started", |_| "Container started".to_owned());
        if self.pod.has_probe {
            self.report(State::Running { is_ready: false }).await;
        }
        self.report(State::Running { is_ready: true }).await;
    }

    async fn report(&self, state: State) {
        let fleet = &self.agent.fleet;
        let now = fleet.stats.clock.wall_time().rfc3339();
        self.patch_status(&self.pod.status(state, &now, fleet.node_address(self.agent.number))).await;
    }

    async fn patch_status(&self, status: &Value) {
        self.write(&status_patch(&format!("{}/status", self.pod.path()), &self.pod.uid, status)).await;
    }

    async fn write(&self, call: &ApiRequest) {
        self.send_as(User::Node, call, false).await;
    }

    /// Sends a request, and repeats it while the server is unavailable.
    async fn send_as(&self, user: User, call: &ApiRequest, repeats_forbidden: bool) {
        let mut pause = RETRY_PAUSES.0;
        loop {
            let failure = match send(&self.agent.link.client(user), call).await {
                // The pod is gone, or was replaced.
                Ok(_) | Err(RequestFailure { code: 404 | 409, .. }) => return,
                Err(failure) => failure,
            };
            self.agent.record(&failure);
            if !(matches!(failure.code, 0 | 429 | 500..) || repeats_forbidden && failure.code == FORBIDDEN) {
                return;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSES.1);
        }
    }

    /// Records an Event for each container, in the background.
    fn record_events(&self, reason: &str, message: impl Fn(&Value) -> String) {
        let PodPlan { namespace, name, uid, containers, .. } = &self.pod;
        let node = self.agent.fleet.plan.name.fill(self.agent.number);
        let now = self.agent.fleet.stats.clock.wall_time().rfc3339();
        for container in containers {
            let field = format!("spec.containers{{{}}}", container["name"].as_str().unwrap_or_default());
            let event = json!({
                "apiVersion": "v1", "kind": "Event",
                "metadata": {"name": format!("{name}.{:016x}", random_below(u64::MAX)), "namespace": namespace},
                "involvedObject": {
                    "kind": "Pod", "apiVersion": "v1", "namespace": namespace, "name": name, "uid": uid, "fieldPath": field,
                },
                "reason": reason, "message": message(container), "type": "Normal",
                "source": {"component": "kubelet", "host": node}, "reportingComponent": "kubelet", "reportingInstance": node,
                "firstTimestamp": now, "lastTimestamp": now, "count": 1,
            });
            let call =
                json_call(Method::POST, format!("/api/v1/namespaces/{namespace}/events"), event.to_string(), TIMEOUT);
            tokio::spawn(send_once(self.agent.clone(), call));
        }
    }
}
