//! Goal: the fast path, which uses an earlier pod as a template, creates the same bytes as the normal path.
//! Method: two worlds with the same random numbers get the same requests. In one world, each body ends with a different
//! number of spaces. That world never sees a request twice, so it always takes the normal path.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use knarr_base::User;
use knarr_machinery::Response;
use knarr_store::{KeySpace, Store};
use knarr_value::json;
use proptest::prelude::*;

use crate::common::World;

const KINDS: [&str; 8] = [
    "v1/Pod",
    "v1/Namespace",
    "v1/Node",
    "v1/ServiceAccount",
    "v1/LimitRange",
    "v1/ResourceQuota",
    "scheduling.k8s.io/v1/PriorityClass",
    "node.k8s.io/v1/RuntimeClass",
];

/// `$NAME` is replaced by one of [`NAMES`].
const METADATA: [&str; 7] = [
    r#""name":"$NAME""#,
    r#""name": "$NAME","generateName":"web-""#,
    r#""generateName":"web-""#,
    r#""generateName":"web-","labels":{"name":"$NAME"}"#,
    r#""labels":{"name":"web-1"},"name":"$NAME""#,
    r#""labels":{"name":"$NAME"},"name":"\u0077eb-1""#,
    r#""name":"$NAME","annotations":{"of":"web-2"},"unknown":1"#,
];
const NAMES: [&str; 9] = ["web-1", "web-2", "web-3", "web-4", "web-5", "web.6", "WEB-7", "web-88", "c"];
const SPECS: [&str; 6] = [
    "",
    r#""automountServiceAccountToken":false,"schedulingGates":[{"name":"wait"}],"#,
    r#""priorityClassName":"high","hostNetwork":true,"#,
    r#""nodeName":"one","#,
    r#""restartPolicy":"Sometimes","#,
    r#""volumes":[{"name":"a","persistentVolumeClaim":{"claimName":"web-3-b"}},{"name":"b","ephemeral":
        {"volumeClaimTemplate":{"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1"}}}}}}],"#,
];
/// Requests that change the objects that admission reads. Some of these requests fail, such as a second create.
const CHANGES: [(&str, &str); 12] = [
    ("PATCH serviceaccounts/default", r#"{"imagePullSecrets":[{"name":"registry"}]}"#),
    ("DELETE serviceaccounts/default", ""),
    ("POST serviceaccounts", r#"{"metadata":{"name":"default"}}"#),
    ("POST limitranges", r#"{"metadata":{"name":"l"},"spec":{"limits":[{"type":"Container","default":{"cpu":"1"}}]}}"#),
    ("DELETE limitranges/l", ""),
    ("POST resourcequotas", r#"{"metadata":{"name":"q"},"spec":{"hard":{"pods":"6"}}}"#),
    ("POST priorityclasses.scheduling.k8s.io", r#"{"metadata":{"name":"high"},"value":9,"globalDefault":true}"#),
    ("PATCH namespaces/default", r#"{"metadata":{"labels":{"pod-security.kubernetes.io/warn":"restricted"}}}"#),
    ("PATCH namespaces/default", r#"{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"baseline"}}}"#),
    ("POST nodes", r#"{"metadata":{"name":"one","labels":{"topology.kubernetes.io/zone":"a"}}}"#),
    ("DELETE pods", ""),
    ("DELETE namespaces/default", ""),
];

#[derive(Clone, Debug)]
enum Step {
    /// Creates a pod several times, with these names.
    Create {
        metadata: usize,
        spec: usize,
        names: Vec<usize>,
        by: Sender,
    },
    Change(usize),
    Wait {
        micros: i64,
    },
}

#[derive(Clone, Copy, Debug)]
enum Sender {
    Admin,
    AnotherManager,
    Node,
    DryRun,
}

fn world() -> World {
    let world = World::new();
    let all = json::from_slice(include_bytes!("../../knarr-kinds/testdata/kinds.json")).expect("kinds");
    world.add_together(&KINDS.map(|kind| all.get(kind).expect("a declared kind").clone()), &knarr_kinds::library());
    world.ok("POST serviceaccounts", r#"{"metadata":{"name":"default"}}"#);
    world
}

fn pod(metadata: usize, spec: usize, name: &str) -> String {
    let (metadata, spec) = (METADATA[metadata].replace("$NAME", name), SPECS[spec]);
    format!(r#"{{"metadata":{{{metadata}}},"spec":{{{spec}"containers":[{{"name":"c","image":"i"}}]}}}}"#)
}

/// The code, body and warnings of the response.
fn create(world: &World, body: &str, by: Sender) -> (u16, String, Vec<String>) {
    let line = match by {
        Sender::AnotherManager => "POST pods?fieldManager=other",
        Sender::DryRun => "POST pods?dryRun=All",
        Sender::Admin | Sender::Node => "POST pods",
    };
    let mut request = world.request(line, body, "application/json");
    if matches!(by, Sender::Node) {
        let groups = vec!["system:nodes".into()];
        request.user = Arc::new(User { name: "system:node:one".into(), groups, ..User::default() });
    }
    let response = world.send(request);
    let Response::Whole { code, warnings, .. } = &response else { panic!("a create is no watch") };
    (*code, String::from_utf8_lossy(&response.body()).into_owned(), warnings.clone())
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let by = prop_oneof![
        7 => Just(Sender::Admin),
        1 => Just(Sender::AnotherManager),
        1 => Just(Sender::Node),
        1 => Just(Sender::DryRun)
    ];
    let (metadata, spec) = (prop_oneof![Just(0), Just(2), 0..METADATA.len()], prop_oneof![Just(0), 0..SPECS.len()]);
    let create = (metadata, spec, prop::collection::vec(0..NAMES.len(), 1..6), by);
    let step = prop_oneof![
        6 => create.prop_map(|(metadata, spec, names, by)| Step::Create { metadata, spec, names, by }),
        3 => (0..CHANGES.len()).prop_map(Step::Change),
        1 => (-500_000i64..1_500_000).prop_map(|micros| Step::Wait { micros }),
    ];
    prop::collection::vec(step, 1..25)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_fast_path_answers_and_stores_what_the_normal_path_does(steps in steps()) {
        let (fast, plain) = (world(), world());
        let mut spaces = String::new();
        // Reseed both worlds before each request, because a rejected attempt on the fast path may have used up random
        // numbers for a name.
        let mut seeds = 100..;
        let mut reseed = || seeds.next().map(|seed| [&fast, &plain].map(|world| world.dice.reseed(seed)));
        for step in steps {
            match step {
                Step::Create { metadata, spec, names, by } => {
                    for name in names {
                        let body = pod(metadata, spec, NAMES[name]);
                        spaces.push(' ');
                        reseed();
                        prop_assert_eq!(create(&fast, &body, by), create(&plain, &format!("{body}{spaces}"), by));
                    }
                }
                Step::Change(number) => {
                    let (line, body) = CHANGES[number];
                    reseed();
                    prop_assert_eq!(fast.call(line, body), plain.call(line, body));
                }
                Step::Wait { micros } => {
                    for world in [&fast, &plain] {
                        world.clock.0.store((world.clock.0.load(Ordering::Relaxed) + micros).max(0), Ordering::Relaxed);
                    }
                }
            }
        }
        let records = |world: &World| world.store.range(KeySpace::Cluster, b"", b"", None, 0);
        prop_assert_eq!(records(&fast), records(&plain));
        prop_assert_eq!(plain.machinery.fast_create_count(), 0);
    }
}

#[test]
fn replicas_take_the_fast_path_from_the_third_on_until_the_second_ends() {
    for metadata in [0, 1, 2] {
        let world = world();
        for name in &NAMES[..4] {
            assert_eq!(create(&world, &pod(metadata, 0, name), Sender::Admin).0, 201);
        }
        assert_eq!(world.machinery.fast_create_count(), 2, "{}", METADATA[metadata]);
        world.clock.0.fetch_add(1_000_000, Ordering::Relaxed);
        assert_eq!(create(&world, &pod(metadata, 0, NAMES[4]), Sender::Admin).0, 201);
        assert_eq!(world.machinery.fast_create_count(), 2);
    }
}

#[test]
fn a_quota_stops_the_fast_path_at_its_limit() {
    let world = world();
    world.ok("POST resourcequotas", r#"{"metadata":{"name":"q"},"spec":{"hard":{"pods":"5"}}}"#);
    let codes = [(); 7].map(|()| create(&world, &pod(2, 0, ""), Sender::Admin).0);
    assert_eq!(codes, [201, 201, 201, 201, 201, 403, 403]);
    assert_eq!(world.machinery.fast_create_count(), 3);
}
