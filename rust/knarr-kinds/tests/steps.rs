//! Goal: the steps before and after validation are right for each kind: what is kept on an update, generations, QoS
//! classes, and refusals by admission with Kubernetes' texts. Method: given objects, and the expected change or
//! message.

#![allow(clippy::unwrap_used, clippy::result_large_err, reason = "a test fails by panicking, and need not be fast")]

use knarr_base::User;
use knarr_kinds::library;
use knarr_schema::admission::Operation;
use knarr_schema::{AdmissionRequest, CompiledKind, Denial, Pass, Subresource};
use knarr_value::types::TypeTable;
use knarr_value::{Value, json};
use serde_json::json as j;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

pub static KINDS: LazyLock<BTreeMap<String, CompiledKind>> = LazyLock::new(|| {
    let table = include_bytes!("../../../python/knarr/api/_tables/types.json.zz");
    let library = library();
    let types = Arc::new(TypeTable::load(table).unwrap());
    let docs: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(include_str!("../testdata/kinds.json")).unwrap();
    docs.into_iter()
        .map(|(name, doc)| (name, CompiledKind::compile(&serde_json::to_vec(&doc).unwrap(), &types, &library).unwrap()))
        .collect()
});

pub fn value(json: serde_json::Value) -> Value {
    json::parse(&serde_json::to_vec(&json).unwrap()).unwrap().value
}

pub fn made(kind: &str, json: serde_json::Value) -> Value {
    let kind = &KINDS[kind];
    let mut object = kind.decode(value(json)).unwrap().value;
    kind.apply_defaults(&mut object);
    kind.prepare_create(&mut object);
    object
}

fn pod(resources: serde_json::Value) -> Value {
    made(
        "v1/Pod",
        j!({"metadata": {"name": "p", "namespace": "n"}, "status": {"phase": "Running"},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i", "resources": resources}]}}),
    )
}

#[test]
fn a_new_pod_gets_its_status_and_qos_class() {
    let class = |resources| pod(resources).str_at(&["status", "qosClass"]).to_string();
    assert_eq!(pod(j!({})).str_at(&["status", "phase"]), "Pending");
    assert_eq!(class(j!({})), "BestEffort");
    assert_eq!(class(j!({"requests": {"cpu": "1"}})), "Burstable");
    assert_eq!(class(j!({"limits": {"cpu": "1"}})), "Burstable");
    assert_eq!(class(j!({"limits": {"cpu": "1", "memory": "1Gi"}})), "Guaranteed");
    assert_eq!(class(j!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}})), "Burstable");
}

#[test]
fn a_negative_grace_period_becomes_the_minimum() {
    let pod = |seconds: i64| {
        made(
            "v1/Pod",
            j!({"metadata": {"name": "p", "namespace": "n"},
                "spec": {"terminationGracePeriodSeconds": seconds, "containers": [{"name": "c", "image": "i"}]}}),
        )
    };
    let grace = |seconds| pod(seconds).path(&["spec", "terminationGracePeriodSeconds"]).and_then(Value::as_i64);
    assert_eq!([grace(-1), grace(0), grace(5)], [Some(1), Some(0), Some(5)]);
    let (old, mut new) = (pod(-1), pod(-1));
    new.set_path(&["spec", "terminationGracePeriodSeconds"], -1i64);
    KINDS["v1/Pod"].prepare_update(&mut new, &old, Subresource::None);
    assert_eq!(new, old);
}

#[test]
fn status_and_spec_change_apart_and_generation_counts_specs() {
    let kind = &KINDS["apps/v1/Deployment"];
    let old = made(
        "apps/v1/Deployment",
        j!({"metadata": {"name": "d", "namespace": "n", "generation": 7}, "spec": {"selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}}),
    );
    let generation = |v: &Value| v.path(&["metadata", "generation"]).and_then(Value::as_i64);
    assert_eq!(generation(&old), Some(1));
    let mut changed = old.clone();
    changed.set_path(&["spec", "replicas"], 5i64);
    changed.set_path(&["status", "replicas"], 5i64);
    let mut new = changed.clone();
    kind.prepare_update(&mut new, &old, Subresource::None);
    assert_eq!((generation(&new), new.path(&["status", "replicas"])), (Some(2), None));
    let mut new = changed;
    kind.prepare_update(&mut new, &old, Subresource::Status);
    assert_eq!((generation(&new), new.path(&["spec", "replicas"]).and_then(Value::as_i64)), (Some(1), Some(1)));
    assert_eq!(new.path(&["status", "replicas"]).and_then(Value::as_i64), Some(5));
}

#[test]
fn finalizers_of_a_namespace_change_through_finalize_only() {
    let kind = &KINDS["v1/Namespace"];
    let old = made("v1/Namespace", j!({"metadata": {"name": "n"}}));
    let without = || {
        let mut new = old.clone();
        new.set_path(&["spec", "finalizers"], Value::List(Vec::new()));
        new
    };
    let count = |v: &Value| v.path(&["spec", "finalizers"]).and_then(Value::as_list).map_or(0, <[Value]>::len);
    let (mut main, mut finalize) = (without(), without());
    kind.prepare_update(&mut main, &old, Subresource::None);
    kind.prepare_update(&mut finalize, &old, Subresource::from_name("finalize"));
    assert_eq!((count(&main), count(&finalize)), (1, 0));
}

#[test]
fn a_service_keeps_what_was_allocated() {
    let kind = &KINDS["v1/Service"];
    let mut old = made(
        "v1/Service",
        j!({"metadata": {"name": "s", "namespace": "n"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}}),
    );
    old.set_path(&["spec", "clusterIP"], "10.0.0.1");
    old.set_path(&["spec", "clusterIPs"], Value::List(vec!["10.0.0.1".into()]));
    old.path_mut(&["spec", "ports"]).unwrap().as_list_mut().unwrap()[0].set_path(&["nodePort"], 30_001i64);
    let mut new = made(
        "v1/Service",
        j!({"metadata": {"name": "s", "namespace": "n"}, "spec": {"type": "NodePort", "ports": [{"port": 80}]}}),
    );
    kind.prepare_update(&mut new, &old, Subresource::None);
    assert_eq!(new.str_at(&["spec", "clusterIP"]), "10.0.0.1");
    assert_eq!(new.path(&["spec", "ports"]).unwrap().as_list().unwrap()[0].get("nodePort"), Some(&Value::Int(30_001)));
    assert!(kind.validate_update(&new, &old, Subresource::None).is_empty());
}

struct Case<'a> {
    kind: &'a str,
    operation: Operation,
    subresource: &'a str,
    name: &'a str,
    user: &'a str,
    old: Option<&'a Value>,
}

fn admit(case: &Case<'_>, object: &mut Value, found: &[(&str, Value)]) -> Result<(), Denial> {
    let kind = &KINDS[case.kind];
    let groups = if case.user.starts_with("system:node:") { vec!["system:nodes".to_string()] } else { Vec::new() };
    let user = User { name: case.user.into(), uid: String::new(), groups, extra: Vec::new() };
    let namespace = object.str_at(&["metadata", "namespace"]).to_string();
    let request = AdmissionRequest {
        operation: case.operation,
        group: &kind.group,
        resource: &kind.plural,
        subresource: case.subresource,
        namespace: &namespace,
        name: case.name,
        user: &user,
        old: case.old,
        suffix: "abcde",
    };
    let reads: Vec<_> = kind
        .admission_reads(Pass::Mutate, &request, object)
        .into_iter()
        .map(|read| {
            let value =
                found.iter().find(|(resource, _)| *resource == read.resource).map(|(_, value)| Arc::new(value.clone()));
            (read, value)
        })
        .collect();
    kind.admit_mutating(&request, object, &reads)
}

fn active() -> (&'static str, Value) {
    ("namespaces", value(j!({"metadata": {"name": "n"}, "status": {"phase": "Active"}})))
}

#[test]
fn admission_refuses_in_the_words_of_kubernetes() {
    let account = || ("serviceaccounts", value(j!({"metadata": {"name": "default"}})));
    let create = Case { kind: "v1/Pod", operation: Operation::Create, subresource: "", name: "", user: "u", old: None };
    let refused =
        |case: &Case<'_>, mut object: Value, found: &[(&str, Value)]| admit(case, &mut object, found).unwrap_err();

    let missing = refused(&create, pod(j!({})), &[account()]);
    assert_eq!((missing.code, &missing.message[..]), (404, "namespaces \"n\" not found"));
    let dying = ("namespaces", value(j!({"status": {"phase": "Terminating"}})));
    let denied = refused(&create, pod(j!({})), &[dying, account()]);
    assert_eq!(
        denied.message,
        "pods \"p\" is forbidden: unable to create new content in namespace n because it is being terminated"
    );
    assert_eq!(denied.causes[0].0, "NamespaceTerminating");
    assert_eq!(
        refused(&create, pod(j!({})), &[active()]).message,
        "pods \"p\" is forbidden: error looking up service account n/default: serviceaccount \"default\" not found"
    );
    let mut classy = pod(j!({}));
    classy.set_path(&["spec", "priorityClassName"], "gold");
    assert_eq!(
        refused(&create, classy, &[active(), account()]).message,
        "pods \"p\" is forbidden: no PriorityClass with name gold was found"
    );
    let delete = Case { kind: "v1/Namespace", operation: Operation::Delete, name: "kube-system", ..create };
    assert_eq!(
        refused(&delete, value(j!({"metadata": {"name": "kube-system"}})), &[]).message,
        "namespaces \"kube-system\" is forbidden: this namespace may not be deleted"
    );
}

#[test]
fn a_new_node_takes_no_pods_until_it_is_ready() {
    const TAINT: &str = r#"{"key":"node.kubernetes.io/not-ready","effect":"NoSchedule"}"#;
    let create = Case {
        kind: "v1/Node",
        operation: Operation::Create,
        subresource: "",
        name: "",
        user: "system:node:n1",
        old: None,
    };
    let taints = |case: &Case<'_>, spec: serde_json::Value| {
        let mut node = value(j!({"metadata": {"name": "n1"}, "spec": spec}));
        admit(case, &mut node, &[]).unwrap();
        node.path(&["spec", "taints"]).map_or_default(ToString::to_string)
    };
    assert_eq!(taints(&create, j!({})), format!("[{TAINT}]"));
    let other = j!({"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}]});
    assert_eq!(
        taints(&create, other),
        format!(r#"[{{"key":"node.kubernetes.io/not-ready","effect":"NoExecute"}},{TAINT}]"#)
    );
    let there = j!({"taints": [{"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}]});
    assert_eq!(taints(&create, there), format!("[{TAINT}]"), "once");
    let old = value(j!({"metadata": {"name": "n1"}, "spec": {}}));
    let update = Case { operation: Operation::Update, name: "n1", old: Some(&old), ..create };
    assert_eq!(taints(&update, j!({})), "", "its end is the node lifecycle's");
}

#[test]
fn a_kubelet_stays_on_its_node() {
    let old = pod(j!({}));
    let status = |user| Case {
        kind: "v1/Pod",
        operation: Operation::Update,
        subresource: "status",
        name: "p",
        user,
        old: Some(&old),
    };
    assert!(admit(&status("system:node:n1"), &mut old.clone(), &[active()]).is_ok());
    let denied = admit(&status("system:node:n2"), &mut old.clone(), &[active()]).unwrap_err();
    assert_eq!(
        denied.message,
        "pods \"p\" is forbidden: node \"n2\" can only update pod status for pods with spec.nodeName set to itself"
    );
    let create = Case {
        kind: "v1/Pod",
        operation: Operation::Create,
        subresource: "",
        name: "",
        user: "system:node:n1",
        old: None,
    };
    assert!(admit(&create, &mut old.clone(), &[active()]).unwrap_err().message.contains("can only create mirror pods"));
    let lease = Case { kind: "coordination.k8s.io/v1/Lease", name: "n2", operation: Operation::Update, ..create };
    let mut object = value(j!({"metadata": {"name": "n2", "namespace": "kube-node-lease"}}));
    assert_eq!(
        admit(&lease, &mut object, &[active()]).unwrap_err().message,
        "leases.coordination.k8s.io \"n2\" is forbidden: can only access node lease with the same name as the requesting node"
    );
}

#[test]
fn the_token_is_mounted_unless_declined() {
    let create = Case { kind: "v1/Pod", operation: Operation::Create, subresource: "", name: "", user: "u", old: None };
    let mounts =
        |pod: &Value| pod.path(&["spec", "containers"]).unwrap().as_list().unwrap()[0].get("volumeMounts").is_some();
    let account = |extra| ("serviceaccounts", value(extra));
    let mut plain = pod(j!({}));
    admit(&create, &mut plain, &[active(), account(j!({"metadata": {"name": "default"}}))]).unwrap();
    assert!(mounts(&plain));
    assert_eq!(
        plain.path(&["spec", "volumes"]).unwrap().as_list().unwrap()[0].str_at(&["name"]),
        "kube-api-access-abcde"
    );
    let mut declined = pod(j!({}));
    admit(
        &create,
        &mut declined,
        &[active(), account(j!({"automountServiceAccountToken": false, "imagePullSecrets": [{"name": "x"}]}))],
    )
    .unwrap();
    assert!(!mounts(&declined));
    assert_eq!(declined.path(&["spec", "imagePullSecrets"]).unwrap().as_list().unwrap().len(), 1);
}

#[test]
fn selectable_fields_have_kubernetes_defaults() {
    let kind = &KINDS["v1/Node"];
    let fields = kind.selectable_values(&value(j!({"metadata": {"name": "a"}})));
    assert_eq!(fields.iter().find(|(f, _)| f == "spec.unschedulable").unwrap().1, "false");
}

/// The errors of a new object, as `REASON PATH: MESSAGE`.
fn wrong(kind: &str, json: serde_json::Value) -> Vec<String> {
    let errors = KINDS[kind].validate_create(&made(kind, json));
    errors.iter().map(|error| format!("{:?} {error}", error.reason)).collect()
}

#[test]
fn priority_classes_of_the_system_are_reserved() {
    let class = |name: &str, value: i64, default: bool| {
        let class = j!({"metadata": {"name": name}, "value": value, "globalDefault": default});
        wrong("scheduling.k8s.io/v1/PriorityClass", class)
    };
    let none: [&str; 0] = [];
    assert_eq!(class("gold", 1_000_000_000, true), none);
    assert_eq!(class("system-node-critical", 2_000_001_000, false), none);
    assert_eq!(
        class("gold", 1_000_000_001, false),
        ["Forbidden value: Forbidden: maximum allowed value of a user defined priority is 1000000000"]
    );
    for (name, value, default, why) in [
        ("system-gold", 1, false, "system-gold is not a known system priority class"),
        ("system-node-critical", 1, false, "value of system-node-critical PriorityClass must be 2000001000"),
        (
            "system-cluster-critical",
            2_000_000_000,
            true,
            "globalDefault of system-cluster-critical PriorityClass must be false",
        ),
    ] {
        assert_eq!(
            class(name, value, default),
            [format!(
                "Forbidden metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use only. error: {why}"
            )]
        );
    }
    let made = made("scheduling.k8s.io/v1/PriorityClass", j!({"metadata": {"name": "a"}, "value": 1}));
    assert_eq!(made.str_at(&["preemptionPolicy"]), "PreemptLowerPriority");
    assert_eq!(made.path(&["metadata", "generation"]), Some(&Value::Int(1)));
    let mut new = made.clone();
    new.set_path(&["value"], 2i64);
    new.set_path(&["preemptionPolicy"], "Never");
    let errors = KINDS["scheduling.k8s.io/v1/PriorityClass"].validate_update(&new, &made, Subresource::None);
    assert_eq!(
        errors.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [
            "value: Forbidden: may not be changed in an update.",
            "preemptionPolicy: Invalid value: \"Never\": field is immutable"
        ]
    );
}

#[test]
fn a_controller_revision_keeps_its_data() {
    const KIND: &str = "apps/v1/ControllerRevision";
    let revision =
        |data: serde_json::Value| j!({"metadata": {"name": "r", "namespace": "n"}, "revision": 1, "data": data});
    assert_eq!(wrong(KIND, revision(j!({"a": [1]}))), Vec::<String>::new());
    assert_eq!(wrong(KIND, revision(j!(null))), ["Required data: Required value: data is mandatory"]);
    assert_eq!(wrong(KIND, revision(j!([1]))), ["Required data: Required value: data must be a valid JSON object"]);
    let old = made(KIND, revision(j!({"requests": {"cpu": "1"}})));
    let update = |data: serde_json::Value| {
        let mut new = made(KIND, revision(data));
        KINDS[KIND].prepare_update(&mut new, &old, Subresource::None);
        let errors = KINDS[KIND].validate_update(&new, &old, Subresource::None);
        (new == old, errors.len())
    };
    assert_eq!(update(j!({"requests": {"cpu": "1000m"}})), (true, 0));
    assert_eq!(update(j!({"requests": {"cpu": "2"}})), (false, 1));
}

#[test]
fn a_started_job_may_change_resources_only_once_it_has_stopped() {
    let job = |cpu: &str| {
        let container = j!({"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}});
        let spec = j!({"suspend": true, "template": {"spec": {"restartPolicy": "Never", "containers": [container]}}});
        made("batch/v1/Job", j!({"metadata": {"name": "j", "namespace": "n", "uid": "1"}, "spec": spec}))
    };
    for (suspended, active, is_allowed) in [("True", 0, true), ("True", 1, false), ("False", 0, false)] {
        let (mut old, conditions) = (job("1"), j!([{"type": "Suspended", "status": suspended}]));
        let status = j!({"startTime": "2024-01-01T00:00:00Z", "active": active, "conditions": conditions});
        old.set_path(&["status"], value(status));
        let errors = KINDS["batch/v1/Job"].validate_update(&job("2"), &old, Subresource::None);
        assert_eq!(errors.is_empty(), is_allowed, "{errors:?}");
    }
}
