//! What a hollow node reads of a pod, and the next step in its life. Pure.
//!
//! ```text
//!   Pending --start seconds--> Running, Ready --knarr.dev/exit-after seconds--> Succeeded or Failed, if knarr.dev/exit-code is set
//!      any of them, deletionTimestamp set --> a final phase, if a Job waits for it or the node is an agent --> removed
//! ```

use std::borrow::Cow;
use std::hash::BuildHasher;
use std::time::Duration;

use foldhash::fast::FixedState;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The finalizer of a Job's pods. The Job may wait for their final phase.
const JOB_TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The exit code after SIGKILL.
const SIGKILL_EXIT_CODE: i32 = 137;

#[derive(Deserialize)]
pub struct Event<'a> {
    #[serde(borrow, rename = "type")]
    pub kind: Cow<'a, str>,
    #[serde(borrow)]
    pub object: Pod<'a>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub struct Pod<'a> {
    #[serde(borrow)]
    pub metadata: Meta<'a>,
    #[serde(borrow)]
    pub spec: Spec<'a>,
    #[serde(borrow)]
    pub status: Status<'a>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Meta<'a> {
    pub namespace: Cow<'a, str>,
    pub name: Cow<'a, str>,
    pub uid: Cow<'a, str>,
    pub generation: u64,
    pub deletion_timestamp: Option<Cow<'a, str>>,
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
pub struct Spec<'a> {
    #[serde(borrow)]
    pub containers: Vec<Container<'a>>,
    #[serde(borrow)]
    init_containers: Vec<Container<'a>>,
    pub node_selector: NodeSelector<'a>,
    pub readiness_gates: Vec<ReadinessGate<'a>>,
    pub service_account_name: Cow<'a, str>,
    image_pull_secrets: Vec<Named>,
    volumes: Vec<Source>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct ReadinessGate<'a> {
    condition_type: Cow<'a, str>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub struct NodeSelector<'a> {
    #[serde(rename = "knarr.dev/load")]
    pub run: Cow<'a, str>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Container<'a> {
    pub name: Cow<'a, str>,
    pub image: Cow<'a, str>,
    pub resources: serde_json::Value,
    pub volume_mounts: Vec<Mount>,
    pub readiness_probe: Option<IgnoredAny>,
    env: Vec<Variable>,
    env_from: Vec<Source>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct Mount {
    pub name: String,
    pub mount_path: String,
    pub read_only: bool,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Variable {
    value_from: Source,
}

/// A volume, a part of a projected volume, or the source of variables.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Source {
    #[serde(alias = "configMapRef", alias = "configMapKeyRef")]
    config_map: Named,
    #[serde(alias = "secretRef", alias = "secretKeyRef")]
    secret: Named,
    service_account_token: Option<TokenSource>,
    projected: Projection,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Projection {
    sources: Option<Vec<Source>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Named {
    #[serde(alias = "secretName")]
    name: String,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub struct TokenSource {
    pub audience: String,
    pub expiration_seconds: u32,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub struct Status<'a> {
    pub phase: Cow<'a, str>,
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

/// What a node does next for a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Start,
    PassGates,
    End { after: Duration, code: i32 },
    Stop { code: i32 },
    Delete,
}

/// The kinds of [`Step`], in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodStage {
    Starting,
    PassingGates,
    Ending,
    Stopping,
    Deleting,
}

impl Step {
    pub fn stage(self) -> PodStage {
        match self {
            Self::Start => PodStage::Starting,
            Self::PassGates => PodStage::PassingGates,
            Self::End { .. } => PodStage::Ending,
            Self::Stop { .. } => PodStage::Stopping,
            Self::Delete => PodStage::Deleting,
        }
    }
}

impl Pod<'_> {
    pub fn uid_hash(&self) -> u64 {
        FixedState::default().hash_one(&self.metadata.uid)
    }

    pub fn has_ended(&self) -> bool {
        matches!(&*self.status.phase, "Succeeded" | "Failed")
    }

    fn has_condition(&self, kind: &str) -> bool {
        self.status.conditions.iter().any(|each| each.kind == kind && each.status == "True")
    }

    pub fn is_gated(&self) -> bool {
        self.spec.readiness_gates.iter().any(|gate| !self.has_condition(&gate.condition_type))
    }

    fn has_just_passed_its_gates(&self) -> bool {
        let has_gates = !self.spec.readiness_gates.is_empty();
        has_gates && !self.is_gated() && self.has_condition("ContainersReady") && !self.has_condition("Ready")
    }

    /// With `reports_every_end`, each deleted pod gets a final phase first. Otherwise only a Job's pods do.
    pub fn next_step(&self, reports_every_end: bool) -> Option<Step> {
        let meta = &self.metadata;
        let is_deleted = meta.deletion_timestamp.is_some();
        let is_tracked = meta.finalizers.iter().any(|name| name == JOB_TRACKING);
        match &*self.status.phase {
            "Pending" | "Running" if is_deleted && is_tracked => Some(Step::Stop { code: SIGKILL_EXIT_CODE }),
            "Running" if is_deleted && reports_every_end => Some(Step::Stop { code: 0 }),
            _ if is_deleted => Some(Step::Delete),
            "Pending" => Some(Step::Start),
            "Running" if self.has_just_passed_its_gates() => Some(Step::PassGates),
            "Running" if self.has_condition("ContainersReady") => {
                let given = meta.annotations.as_ref()?;
                let code = given.exit_code.as_ref()?.parse().ok()?;
                let seconds = given.exit_after.as_ref().and_then(|text| text.parse().ok()).unwrap_or(0.0);
                Some(Step::End { after: Duration::try_from_secs_f64(seconds).unwrap_or_default(), code })
            }
            _ => None,
        }
    }

    fn sources(&self) -> impl Iterator<Item = &Source> {
        let spec = &self.spec;
        let projected = spec.volumes.iter().flat_map(|volume| volume.projected.sources.iter().flatten());
        let containers = spec.containers.iter().chain(&spec.init_containers);
        let variables = containers.flat_map(|each| each.env.iter().map(|each| &each.value_from).chain(&each.env_from));
        spec.volumes.iter().chain(projected).chain(variables)
    }

    pub fn token_sources(&self) -> impl Iterator<Item = &TokenSource> {
        self.sources().filter_map(|source| source.service_account_token.as_ref())
    }

    /// The path, with a field selector, of each ConfigMap and Secret that the pod uses.
    pub fn object_paths(&self) -> Vec<String> {
        let used = self.sources().flat_map(|each| [("configmaps", &each.config_map), ("secrets", &each.secret)]);
        let used = used.chain(self.spec.image_pull_secrets.iter().map(|each| ("secrets", each)));
        let is_name =
            |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b));
        let namespace = &self.metadata.namespace;
        let path = |(plural, Named { name }): (&str, &Named)| {
            is_name(name)
                .then(|| format!("/api/v1/namespaces/{namespace}/{plural}?fieldSelector=metadata.name%3D{name}"))
        };
        let mut paths: Vec<_> = used.filter_map(path).collect();
        paths.sort_unstable();
        paths.dedup();
        paths
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn step(metadata: &Value, phase: &str, true_conditions: &[&str], reports_every_end: bool) -> Option<Step> {
        let conditions: Vec<_> = true_conditions.iter().map(|kind| json!({"type": kind, "status": "True"})).collect();
        let gates = if true_conditions.contains(&"gate") { json!([{"conditionType": "gate"}]) } else { json!([]) };
        let status = json!({"phase": phase, "conditions": conditions});
        let text = json!({"metadata": metadata, "spec": {"readinessGates": gates}, "status": status}).to_string();
        serde_json::from_str::<Pod<'_>>(&text).expect("a pod").next_step(reports_every_end)
    }

    #[test]
    fn a_pod_starts_and_ends_as_its_annotations_say() {
        let ready = ["ContainersReady", "Ready"];
        let ending = json!({"annotations": {"knarr.dev/exit-code": "3", "knarr.dev/exit-after": "1.5", "other": "x"}});
        assert_eq!(step(&ending, "Pending", &[], false), Some(Step::Start));
        assert_eq!(step(&json!({}), "Running", &ready, false), None);
        assert_eq!(step(&ending, "Running", &[], false), None, "its start is not over");
        assert_eq!(
            step(&ending, "Running", &ready, false),
            Some(Step::End { after: Duration::from_millis(1500), code: 3 })
        );
        assert_eq!(step(&ending, "Failed", &[], false), None);
        assert_eq!(step(&json!({}), "Running", &["ContainersReady", "gate"], false), Some(Step::PassGates));
    }

    #[test]
    fn a_deleted_pod_gets_a_final_phase_if_somebody_reports_or_awaits_it() {
        let deleted = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let tracked = json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [JOB_TRACKING]});
        assert_eq!(step(&deleted, "Running", &[], false), Some(Step::Delete));
        assert_eq!(step(&deleted, "Running", &[], true), Some(Step::Stop { code: 0 }));
        assert_eq!(step(&tracked, "Running", &[], false), Some(Step::Stop { code: SIGKILL_EXIT_CODE }));
        assert_eq!(step(&tracked, "Failed", &[], true), Some(Step::Delete));
    }

    #[test]
    fn each_used_object_is_named_once() {
        let variables =
            json!([{"name": "A", "value": "a"}, {"valueFrom": {"secretKeyRef": {"name": "b", "key": "k"}}}]);
        let sources = json!([{"serviceAccountToken": {"expirationSeconds": 3607}}, {"configMap": {"name": "a"}}]);
        let spec = json!({
            "containers": [{"env": variables, "envFrom": [{"configMapRef": {"name": "a"}}]}],
            "volumes": [{"secret": {"secretName": "c"}}, {"projected": {"sources": sources}}],
            "imagePullSecrets": [{"name": "not&a=name"}],
        });
        let text = json!({"metadata": {"namespace": "n"}, "spec": spec}).to_string();
        let pod: Pod<'_> = serde_json::from_str(&text).expect("a pod");
        let path = |plural, name| format!("/api/v1/namespaces/n/{plural}?fieldSelector=metadata.name%3D{name}");
        assert_eq!(pod.object_paths(), [path("configmaps", "a"), path("secrets", "b"), path("secrets", "c")]);
        assert_eq!(pod.token_sources().map(|each| each.expiration_seconds).collect::<Vec<_>>(), [3607]);
    }
}
