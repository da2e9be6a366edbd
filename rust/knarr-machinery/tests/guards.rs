//! Goal: admission plugins change and refuse objects as in Kubernetes, with the same texts. The tests cover limits,
//! quotas, Pod Security levels, and the classes of pods and Ingresses. Method: the declared kinds, each with one
//! admission plugin, and an in-memory store.

use knarr_machinery::Response;
use knarr_store::{KeySpace, Store};
use knarr_value::{Value, value};

use crate::common::{World, run};

fn world(plugin: &str, kinds: &[&str]) -> World {
    let world = World::new();
    for kind in kinds {
        world.add_built_in(kind, plugin, &[]);
    }
    world
}

/// A pod with one container, `c`, that has the given `resources`.
fn pod(name: &str, resources: &Value) -> String {
    let container = value!({ "name": "c", "image": "i", "resources": (resources.clone()) });
    value!({ "metadata": { "name": name }, "spec": { "containers": [(container)] } }).to_string()
}

fn cpu(requests: &str) -> Value {
    value!({ "requests": { "cpu": requests } })
}

/// The reason for refusing a pod, after `pods "NAME" is forbidden: `.
fn refused(world: &World, pod: &str) -> String {
    let said = world.fails("POST pods", pod);
    let (start, why) = said.split_once(" is forbidden: ").unwrap_or(("", &said));
    assert!(start.starts_with("403 Forbidden: pods "), "{said}");
    why.to_owned()
}

const QUOTAS: &[&str] = &["v1/Pod", "v1/ResourceQuota", "v1/Service"];

fn quota(name: &str, hard: &Value) -> String {
    value!({ "metadata": { "name": name }, "spec": { "hard": (hard.clone()) } }).to_string()
}

/// The usage in a quota's status, once the server has had time to write it.
fn used(world: &World, quota: &str) -> String {
    for _ in 0..2 {
        run(world.machinery.tick());
    }
    let quota = world.ok(&format!("GET resourcequotas/{quota}"), "");
    assert_eq!(quota.path(&["status", "hard"]), quota.path(&["spec", "hard"]));
    quota.path(&["status", "used"]).map_or_default(ToString::to_string)
}

/// The number of counters.
fn counters(world: &World) -> usize {
    let mut found = 0;
    let visited = world.store.visit(KeySpace::Cluster, b"alloc/quota/", b"alloc/quota0", None, &mut |_, _| {
        found += 1;
        true
    });
    visited.map(|_| found).expect("a store in memory")
}

#[test]
fn a_quota_bounds_its_namespace_and_tells_what_is_used() {
    let world = world("ResourceQuota", QUOTAS);
    world.ok("POST pods", &pod("before", &cpu("100m")));
    world.ok("POST resourcequotas", &quota("q", &value!({ "pods": "3", "requests.cpu": "500m", "services": "0" })));
    assert_eq!(used(&world, "q"), r#"{"pods":"1","requests.cpu":"100m","services":"0"}"#);
    assert_eq!(
        refused(&world, &pod("a", &cpu("450m"))),
        "exceeded quota: q, requested: requests.cpu=450m, used: requests.cpu=100m, limited: requests.cpu=500m"
    );
    assert_eq!(refused(&world, &pod("a", &value!({}))), "failed quota: q: must specify requests.cpu for: c");
    world.ok("POST pods", &pod("a", &cpu("400m")));
    assert_eq!(used(&world, "q"), r#"{"pods":"2","requests.cpu":"500m","services":"0"}"#);
    let service = r#"{"metadata":{"name":"s"},"spec":{"ports":[{"port":80}]}}"#;
    assert_eq!(
        world.fails("POST services", service),
        "403 Forbidden: services \"s\" is forbidden: exceeded quota: q, requested: services=1, used: services=0, limited: services=0"
    );
    // Neither terminated nor deleted pods use any quota.
    world.ok("PATCH pods/before/status", r#"{"status":{"phase":"Succeeded"}}"#);
    assert_eq!(used(&world, "q"), r#"{"pods":"1","requests.cpu":"400m","services":"0"}"#);
    world.ok("DELETE pods/a?gracePeriodSeconds=0", "");
    assert_eq!(used(&world, "q"), r#"{"pods":"0","requests.cpu":"0","services":"0"}"#);
}

#[test]
fn a_quota_may_grow_shrink_and_go() {
    let world = world("ResourceQuota", QUOTAS);
    world.ok("POST resourcequotas", &quota("q", &value!({ "pods": "1" })));
    world.ok("POST pods", &pod("a", &cpu("1")));
    assert_eq!(
        refused(&world, &pod("b", &cpu("1"))),
        "exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1"
    );
    // When a resource is added to the quota, the existing objects are counted.
    world.ok("PATCH resourcequotas/q", r#"{"spec":{"hard":{"pods":"2","requests.cpu":"3","resourcequotas":"1"}}}"#);
    world.ok("POST pods", &pod("b", &cpu("1")));
    assert_eq!(used(&world, "q"), r#"{"pods":"2","requests.cpu":"2","resourcequotas":"1"}"#);
    // The limit is below the current usage: no new objects are accepted, but existing ones can still change.
    world.ok("PATCH resourcequotas/q", r#"{"spec":{"hard":{"pods":"1","requests.cpu":null}}}"#);
    world.ok("PATCH pods/a", r#"{"metadata":{"labels":{"a":"b"}}}"#);
    assert_eq!(
        refused(&world, &pod("c", &cpu("1"))),
        "exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=1"
    );
    assert!(counters(&world) > 0);
    world.ok("DELETE resourcequotas/q", "");
    assert_eq!(counters(&world), 0);
    world.ok("POST pods", &pod("c", &cpu("1")));
    world.ok("POST resourcequotas", &quota("q", &value!({ "pods": "9" })));
    assert_eq!(used(&world, "q"), r#"{"pods":"3"}"#);
}

#[test]
fn a_quota_with_a_scope_is_about_some_pods() {
    let world = world("ResourceQuota", QUOTAS);
    let quota = r#"{"metadata":{"name":"q"},"spec":{"hard":{"pods":"0"},"scopes":["BestEffort"]}}"#;
    world.ok("POST resourcequotas", quota);
    world.ok("POST pods", &pod("a", &cpu("1")));
    assert_eq!(
        refused(&world, &pod("b", &value!({}))),
        "exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=0"
    );
    assert_eq!(used(&world, "q"), r#"{"pods":"0"}"#);
}

#[test]
fn a_limit_range_gives_and_refuses() {
    let world = world("LimitRanger", &["v1/Pod", "v1/LimitRange"]);
    let limits = value!([{
        "type": "Container",
        "default": { "cpu": "200m" },
        "defaultRequest": { "cpu": "100m" },
        "min": { "cpu": "50m" },
        "max": { "cpu": "1" },
        "maxLimitRequestRatio": { "cpu": "4" }
    }]);
    world.ok("POST limitranges", &value!({ "metadata": { "name": "l" }, "spec": { "limits": (limits) } }).to_string());
    let given = world.ok("POST pods", &pod("a", &value!({})));
    let container = &given.path(&["spec", "containers"]).and_then(Value::as_list).unwrap_or_default()[0];
    assert_eq!(
        container.path(&["resources"]).map_or_default(ToString::to_string),
        r#"{"limits":{"cpu":"200m"},"requests":{"cpu":"100m"}}"#
    );
    assert_eq!(
        given.str_at(&["metadata", "annotations", "kubernetes.io/limit-ranger"]),
        "LimitRanger plugin set: cpu request for container c; cpu limit for container c"
    );
    let asks = |requests: &str, limits: &str| {
        refused(&world, &pod("b", &value!({ "requests": { "cpu": requests }, "limits": { "cpu": limits } })))
    };
    assert_eq!(asks("500m", "2"), "maximum cpu usage per Container is 1, but limit is 2");
    assert_eq!(
        asks("10m", "100m"),
        "[minimum cpu usage per Container is 50m, but request is 10m, cpu max limit to request ratio per Container is 4, but provided ratio is 10.000000]"
    );
}

#[test]
fn a_runtime_class_says_what_its_pods_cost_and_where_they_run() {
    let world = world("RuntimeClass", &["v1/Pod", "node.k8s.io/v1/RuntimeClass"]);
    let class = r#"{"metadata":{"name":"vm"},"handler":"kata","overhead":{"podFixed":{"cpu":"250m"}},
        "scheduling":{"nodeSelector":{"vm":"yes"},"tolerations":[{"key":"vm","operator":"Exists"}]}}"#;
    world.ok("POST runtimeclasses.node.k8s.io", class);
    let pod = |name: &str, rest: &str| {
        let spec = r#"{"containers":[{"name":"c","image":"i"}],"runtimeClassName":"#;
        format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{spec}{rest}}}}}"#)
    };
    let given = world.ok("POST pods", &pod("a", r#""vm","nodeSelector":{"zone":"a"}"#));
    let spec = |field: &str| given.path(&["spec", field]).map_or_default(ToString::to_string);
    assert_eq!(spec("overhead"), r#"{"cpu":"250m"}"#);
    assert_eq!(spec("nodeSelector"), r#"{"vm":"yes","zone":"a"}"#);
    assert_eq!(spec("tolerations"), r#"[{"key":"vm","operator":"Exists"}]"#);
    for (rest, why) in [
        (r#""none""#, r#"pod rejected: RuntimeClass "none" not found"#),
        (
            r#""vm","overhead":{"cpu":"1"}"#,
            "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead",
        ),
        (
            r#""vm","nodeSelector":{"vm":"no"}"#,
            "conflict: runtimeClass.scheduling.nodeSelector[vm] = yes; pod.spec.nodeSelector[vm] = no",
        ),
    ] {
        assert_eq!(refused(&world, &pod("b", rest)), why);
    }
}

#[test]
fn an_ingress_without_a_class_gets_the_newest_default() {
    let world = world("DefaultIngressClass", &["networking.k8s.io/v1/Ingress", "networking.k8s.io/v1/IngressClass"]);
    let class = |name: &str, default: bool| {
        let annotations = value!({ "ingressclass.kubernetes.io/is-default-class": (default.to_string()) });
        let class = value!({
            "metadata": { "name": name, "annotations": (annotations) },
            "spec": { "controller": "example.com/c" }
        });
        world.ok("POST ingressclasses.networking.k8s.io", &class.to_string());
        world.clock.0.fetch_add(1_000_000, std::sync::atomic::Ordering::Relaxed);
    };
    let given = |name: &str, rest: &str| {
        let backend = r#""defaultBackend":{"service":{"name":"s","port":{"number":80}}}"#;
        let ingress = format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{{{backend}{rest}}}}}"#);
        let made = world.ok("POST ingresses.networking.k8s.io", &ingress);
        made.str_at(&["spec", "ingressClassName"]).to_owned()
    };
    class("plain", false);
    assert_eq!(given("a", ""), "");
    class("old", true);
    class("new", true);
    assert_eq!(given("b", ""), "new");
    assert_eq!(given("c", r#","ingressClassName":"plain""#), "plain");
}

/// The warnings of a request that must succeed.
fn warned(world: &World, line: &str, body: &str) -> Vec<String> {
    let content_type = if line.starts_with("PATCH") { "application/merge-patch+json" } else { "application/json" };
    match world.send(world.request(line, body, content_type)) {
        Response::Whole { code: 200 | 201, warnings, .. } => warnings,
        other => panic!("{line}: {}", String::from_utf8_lossy(&other.body())),
    }
}

fn level(mode: &str, level: &str) -> String {
    format!(r#"{{"metadata":{{"labels":{{"pod-security.kubernetes.io/{mode}":"{level}"}}}}}}"#)
}

#[test]
fn a_namespace_holds_its_pods_to_a_level() {
    let world = world("PodSecurity", &["v1/Namespace", "v1/Pod", "apps/v1/Deployment"]);
    let on_host = |name: &str| {
        let spec = r#"{"hostNetwork":true,"containers":[{"name":"c","image":"i"}]}"#;
        format!(r#"{{"metadata":{{"name":"{name}"}},"spec":{spec}}}"#)
    };
    world.ok("POST pods", &on_host("before"));
    assert_eq!(
        warned(&world, "PATCH namespaces/default", &level("enforce", "baseline")),
        [
            "existing pods in namespace \"default\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "before: host namespaces"
        ]
    );
    assert_eq!(
        refused(&world, &on_host("a")),
        "violates PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"
    );
    world.ok("POST pods", &pod("a", &value!({})));
    assert_eq!(warned(&world, "PATCH namespaces/default", &level("warn", "restricted")), [""; 0]);
    let deployment = r#"{"metadata":{"name":"d"},"spec":{"selector":{"matchLabels":{"a":"b"}},
        "template":{"metadata":{"labels":{"a":"b"}},"spec":{"containers":[{"name":"c","image":"i"}]}}}}"#;
    assert_eq!(
        warned(&world, "POST deployments.apps", deployment),
        [
            "would violate PodSecurity \"restricted:latest\": allowPrivilegeEscalation != false (container \"c\" must set securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container \"c\" must set securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true (pod or container \"c\" must set securityContext.runAsNonRoot=true), seccompProfile (pod or container \"c\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
        ]
    );
    assert_eq!(
        world.fails("PATCH namespaces/default", &level("enforce", "some")),
        "422 Invalid: Namespace \"default\" is invalid: metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"some\": must be one of privileged, baseline, restricted"
    );
}
