//! Goal: each claim gets its own suitable volume, and a pod is bound only to a node that can access the pod's volumes.
//! Method: a small API server applies the scheduler's patches. Each test decides when the scheduler sees the changes.

#![allow(clippy::expect_used)]

use std::collections::{BTreeMap, BTreeSet};

use knarr_base::{Instant, Rng, SeededRng};
use knarr_scheduler::changes::WatchedKind::{self, Claim, Driver, Node, Pod, StorageCapacity, StorageClass, Volume};
use knarr_scheduler::volumes::SELECTED_NODE;
use knarr_scheduler::{
    BindingFailure, GROUP, MIN_AVAILABLE, Options, Outcome, PendingAssignment, Scheduler, configuration,
};
use knarr_value::{Value, json, value};

const SECOND: u64 = 1_000_000_000;
const NO_VOLUME: &str = "3 node(s) didn't find available persistent volumes to bind.";
const NO_STORAGE: &str = "3 node(s) did not have enough free storage.";
const NOTHING: [&str; 0] = [];

fn merge(object: &mut Value, path: &mut Vec<String>, patch: &Value) {
    let Some(fields) = patch.as_map().filter(|fields| !fields.is_empty()) else {
        object.set_path(&path.iter().map(String::as_str).collect::<Vec<_>>(), patch.clone());
        return;
    };
    for (key, value) in fields.iter() {
        path.push(key.to_string());
        merge(object, path, value);
        path.pop();
    }
}

fn parse(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("test JSON").value
}

fn on_host(node: &str) -> Value {
    value!({ "matchExpressions": [{ "key": "host", "operator": "In", "values": [node] }] })
}

/// A test cluster with the nodes a, b and c, and the storage classes `static` and `dynamic`. Object names are unique
/// across all kinds.
struct World {
    scheduler: Scheduler,
    objects: BTreeMap<String, (WatchedKind, Value)>,
    /// Changes that the scheduler has not seen.
    unseen: BTreeMap<String, WatchedKind>,
    version: u64,
    now: Instant,
    /// The full text of the last message about an unschedulable pod.
    message: String,
}

impl World {
    fn new() -> Self {
        Self::with(Options::default())
    }

    fn with(options: Options) -> Self {
        let scheduler = Scheduler::new(options, Box::new(SeededRng::new(1)));
        let (objects, unseen, message) = Default::default();
        let mut world = World { scheduler, objects, unseen, version: 0, now: Instant(0), message };
        for name in ["a", "b", "c"] {
            let room = value!({ "allocatable": { "cpu": "4", "memory": "8Gi", "pods": "99" } });
            world.create(Node, name, value!({ "metadata": { "labels": { "host": name } }, "status": room }));
        }
        for (name, provisioner) in [("static", "kubernetes.io/no-provisioner"), ("dynamic", "driver")] {
            let class = value!({ "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer" });
            world.create(StorageClass, name, class);
        }
        world
    }

    fn create(&mut self, subject: WatchedKind, name: &str, object: Value) -> &mut Self {
        self.objects.insert(name.into(), (subject, object));
        let uid = format!("{name}-{}", self.version);
        self.apply(name, &value!({ "metadata": { "name": name, "namespace": "ns", "uid": (uid.as_str()) } }))
    }

    fn apply(&mut self, name: &str, patch: &Value) -> &mut Self {
        let (subject, object) = self.objects.get_mut(name).expect("it exists");
        merge(object, &mut Vec::new(), patch);
        self.version += 1;
        object.set_path(&["metadata", "resourceVersion"], self.version.to_string().as_str());
        self.unseen.insert(name.into(), *subject);
        self
    }

    fn patch(&mut self, name: &str, patch: &str) -> &mut Self {
        self.apply(name, &parse(patch))
    }

    fn delete(&mut self, name: &str) -> &mut Self {
        let (subject, _) = self.objects.remove(name).expect("it exists");
        self.unseen.insert(name.into(), subject);
        self
    }

    fn text(&self, name: &str, path: &[&str]) -> &str {
        self.objects[name].1.str_at(path)
    }

    fn disk(&mut self, name: &str, node: &str, size: &str) -> &mut Self {
        let spec = value!({
            "storageClassName": "static", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": size },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [(on_host(node))] } }
        });
        self.create(Volume, name, value!({ "spec": spec, "status": { "phase": "Available" } }))
    }

    fn claim(&mut self, name: &str, class: &str, size: &str) -> &mut Self {
        let spec = value!({
            "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": size } }
        });
        self.create(Claim, name, value!({ "spec": spec, "status": { "phase": "Pending" } }))
    }

    /// A pod that prefers node a, then b.
    fn pod(&mut self, name: &str, claims: &[&str]) -> &mut Self {
        let volume = |claim: &&str| value!({ "name": "v", "persistentVolumeClaim": { "claimName": (*claim) } });
        let prefers = |node: &str, weight: i64| value!({ "weight": weight, "preference": (on_host(node)) });
        let terms = value!([(prefers("a", 100)), (prefers("b", 50))]);
        let spec = value!({
            "schedulerName": "default-scheduler",
            "volumes": (Value::List(claims.iter().map(volume).collect())),
            "affinity": { "nodeAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": terms } }
        });
        self.create(Pod, name, value!({ "spec": spec }))
    }

    /// Binds a claim to a volume, as the PersistentVolume binder would.
    fn bind(&mut self, claim: &str, volume: &str) -> &mut Self {
        let to = value!({ "namespace": "ns", "name": claim, "uid": (self.text(claim, &["metadata", "uid"])) });
        self.apply(volume, &value!({ "spec": { "claimRef": to }, "status": { "phase": "Bound" } }));
        self.apply(claim, &value!({ "spec": { "volumeName": volume }, "status": { "phase": "Bound" } }))
    }

    fn show(&mut self, name: &str) {
        if let Some(subject) = self.unseen.remove(name) {
            self.scheduler.apply_change(subject, "ns", name, self.objects.get(name).map(|(_, object)| object));
        }
    }

    /// Shows all changes to the scheduler, then runs the scheduler.
    fn round(&mut self) -> Vec<String> {
        self.unseen.clone().keys().for_each(|name| self.show(name));
        self.decide()
    }

    /// Advances the clock by the longest back-off, and runs the scheduler on the objects that it has seen so far.
    fn decide(&mut self) -> Vec<String> {
        self.now.0 += 10 * SECOND;
        let outcomes = self.scheduler.schedule(self.now, 100);
        outcomes.into_iter().map(|outcome| self.carry_out(outcome)).collect()
    }

    fn carry_out(&mut self, outcome: Outcome) -> String {
        match outcome {
            Outcome::Assigned(to) => format!("{} on {}", to.name, to.node),
            Outcome::Chosen(choice) => self.write(&choice),
            Outcome::Failed(BindingFailure { assignment, message }) => {
                let why = message.strip_prefix("running PreBind plugin \"VolumeBinding\": binding volumes: ");
                format!("{} failed: {}", assignment.name, why.expect("the plugin is named"))
            }
            Outcome::Unschedulable(why) => {
                self.message = why.message;
                let reasons = self.message.split(" preemption: ").next().unwrap_or_default();
                reasons.trim_start_matches("0/3 nodes are available: ").to_owned()
            }
            Outcome::Released(release) => panic!("{release:?}"),
        }
    }

    fn write(&mut self, PendingAssignment { assignment, reservations }: &PendingAssignment) -> String {
        let mut said = format!("{} chose {}", assignment.name, assignment.node);
        for each in reservations {
            let target = each.volume.as_ref().unwrap_or(&each.claim).name.as_str();
            said += &format!(" {}={}", each.claim.name, if each.volume.is_some() { target } else { "new" });
            let Some(patch) = each.patch(&assignment.node) else { continue };
            let version = ["metadata", "resourceVersion"];
            if self.objects.get(target).is_none_or(|(_, now)| now.str_at(&version) != patch.str_at(&version)) {
                self.scheduler.forget(assignment, self.now);
                return format!("{} conflicts on {target}", assignment.name);
            }
            self.apply(target, &patch);
        }
        said
    }
}

#[test]
fn a_tenants_claim_gets_only_a_volume_that_is_reserved_for_it() {
    let mut world = World::new();
    world.create(WatchedKind::Namespace, "ns", value!({ "metadata": { "labels": { "knarr.dev/isolated": "true" } } }));
    world.disk("v", "a", "1Gi").disk("w", "b", "1Gi").claim("data", "static", "1Gi").pod("p", &["data"]);
    assert_eq!(world.round(), [NO_VOLUME]);
    world.patch("w", r#"{"spec": {"claimRef": {"namespace": "ns", "name": "data"}}}"#);
    assert_eq!(world.round(), ["p chose b data=w"]);
}

/// Creates a world in which node a has been chosen for pod p, but the pod's claim is not bound yet. If `class` is
/// `static`, volume v has been chosen for the claim. Otherwise the claim needs a new volume.
fn waiting(class: &str) -> World {
    let mut world = World::new();
    world.disk("v", "a", "1Gi").disk("w", "b", "1Gi").claim("data", class, "1Gi").pod("p", &["data"]);
    assert_eq!(world.round(), [if class == "static" { "p chose a data=v" } else { "p chose a data=new" }]);
    world
}

#[test]
fn a_volume_is_reserved_before_the_next_pod_is_placed() {
    let mut world = World::new();
    for (pod, claim) in [("p", "x"), ("q", "y"), ("r", "z")] {
        world.claim(claim, "static", "1Gi").pod(pod, &[claim]);
    }
    assert_eq!(world.round(), [NO_VOLUME; 3]);
    assert!(world.message.ends_with("3 Preemption is not helpful for scheduling."), "{}", world.message);
    assert_eq!(world.disk("v", "c", "1Gi").round(), ["p chose c x=v", NO_VOLUME, NO_VOLUME]);
    assert_eq!(world.disk("w", "b", "1Gi").round(), ["q chose b y=w", NO_VOLUME]);
    assert_eq!(world.bind("x", "v").round(), ["p on c", NO_VOLUME]);
}

#[test]
fn each_claim_of_a_pod_gets_the_smallest_volume_that_is_left() {
    let mut world = World::new();
    world.disk("alone", "a", "9Gi").disk("v9", "b", "9Gi").disk("v3", "b", "3Gi").disk("v2", "b", "2Gi");
    world.claim("large", "static", "2Gi").claim("small", "static", "1Gi").pod("p", &["large", "small", "small"]);
    assert_eq!(world.round(), ["p chose b small=v2 large=v3"]);
    assert_eq!(world.bind("small", "v2").round(), NOTHING);
    assert_eq!(world.bind("large", "v3").round(), ["p on b"]);
}

#[test]
fn a_volume_must_have_what_the_claim_asks_for() {
    let first = |volume: &str, claim: &str| {
        let mut world = World::new();
        world.disk("v", "b", "1Gi").claim("data", "static", "1Gi").pod("p", &["data"]);
        world.patch("v", volume).patch("data", claim).round().remove(0)
    };
    let any = r#"{"unused":1}"#;
    let (block, gold) = (r#"{"spec":{"volumeMode":"Block"}}"#, r#"{"spec":{"volumeAttributesClassName":"gold"}}"#);
    let (selects, other) =
        (r#"{"spec":{"selector":{"matchLabels":{"k":"v"}}}}"#, r#"{"spec":{"storageClassName":"x"}}"#);
    let beta = r#"{"metadata":{"annotations":{"volume.beta.kubernetes.io/storage-class":"static"}},"spec":{"storageClassName":"x"}}"#;
    for (volume, claim) in [
        (block, any),
        (any, block),
        (gold, any),
        (any, gold),
        (any, selects),
        (other, any),
        (r#"{"spec":{"capacity":{"storage":"1023Mi"}}}"#, any),
        (r#"{"spec":{"accessModes":["ReadOnlyMany"]}}"#, any),
        (r#"{"status":{"phase":"Released"}}"#, any),
        (r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#, any),
        (r#"{"spec":{"claimRef":{"namespace":"ns","name":"another"}}}"#, any),
        (r#"{"spec":{"claimRef":{"namespace":"ns","name":"data","uid":"earlier"}}}"#, any),
    ] {
        assert_eq!(first(volume, claim), NO_VOLUME, "{volume} {claim}");
    }
    let not_a = r#"{"spec":{"nodeAffinity":{"required":{"nodeSelectorTerms":[{"matchExpressions":
        [{"key":"host","operator":"NotIn","values":["a"]}]}]}}}}"#;
    let labeled = r#"{"metadata":{"labels":{"k":"v"}}}"#;
    for (volume, claim) in [(block, block), (gold, gold), (labeled, selects), (beta, any), (any, beta), (not_a, any)] {
        assert_eq!(first(volume, claim), "p chose b data=v", "{volume} {claim}");
    }
    assert_eq!(first(r#"{"spec":{"nodeAffinity":null}}"#, any), "p chose a data=v");
}

#[test]
fn an_existing_volume_gets_the_claim_and_only_a_new_one_the_node() {
    let mut world = World::new();
    world.disk("v", "b", "2Gi").claim("old", "static", "2Gi").claim("fresh", "dynamic", "1Gi");
    assert_eq!(world.pod("p", &["fresh", "old"]).round(), ["p chose b old=v fresh=new"]);
    assert_eq!(world.text("v", &["spec", "claimRef", "uid"]), world.text("old", &["metadata", "uid"]));
    assert_eq!(world.text("v", &["metadata", "annotations", "pv.kubernetes.io/bound-by-controller"]), "yes");
    let selected = |claim: &str| world.text(claim, &["metadata", "annotations", SELECTED_NODE]);
    assert_eq!((selected("old"), selected("fresh")), ("", "b"));
}

#[test]
fn a_volume_that_names_the_claim_decides_the_node() {
    for class in ["static", "dynamic"] {
        let mut world = World::new();
        world.disk("free", "a", "1Gi").disk("v", "c", "9Gi").claim("data", class, "1Gi").pod("p", &["data"]);
        world.patch("v", r#"{"spec":{"claimRef":{"namespace":"ns","name":"data"}}}"#);
        assert_eq!(world.round(), ["p chose c data=v"]);
        assert_eq!(world.text("v", &["spec", "claimRef", "uid"]), world.text("data", &["metadata", "uid"]));
        assert_eq!(world.objects["v"].1.path(&["metadata", "annotations"]), None, "a user reserved it");
    }
}

#[test]
fn pods_that_share_a_claim_share_its_reservation() {
    for (class, volume) in [("static", "v"), ("dynamic", "new")] {
        let mut world = World::new();
        world.disk("v", "a", "1Gi").disk("w", "b", "1Gi").claim("data", class, "1Gi");
        world.pod("p", &["data"]).pod("q", &["data"]).pod("r", &["data"]);
        let said = world.patch("r", r#"{"spec":{"nodeSelector":{"host":"b"}}}"#).round();
        assert_eq!(said[..2], [format!("p chose a data={volume}"), format!("q chose a data={volume}")]);
        assert!(said[2].starts_with("1 node(s) didn't find available persistent volumes"), "{said:?}");
        let mut said = world.delete("r").bind("data", "v").round();
        said.sort();
        assert_eq!(said, ["p on a", "q on a"]);
    }
}

#[test]
fn a_selected_node_counts_only_if_the_class_has_a_provisioner() {
    for (class, expected) in [("static", "p chose b data=v"), ("dynamic", "p chose c data=new")] {
        let mut world = World::new();
        world.disk("v", "b", "1Gi").claim("data", class, "1Gi").pod("p", &["data"]);
        world.apply("data", &value!({ "metadata": { "annotations": { "volume.kubernetes.io/selected-node": "c" } } }));
        assert_eq!(world.round(), [expected]);
        assert_eq!(world.round(), NOTHING);
    }
}

#[test]
fn a_pod_follows_a_claim_that_was_bound_on_another_node() {
    for class in ["static", "dynamic"] {
        let mut world = waiting(class);
        let failed = r#"p failed: pv "w" node affinity doesn't match node "a": no matching NodeSelectorTerms"#;
        assert_eq!(world.bind("data", "w").round(), [failed]);
        assert_eq!(world.round(), ["p on b"]);
    }
}

#[test]
fn a_node_is_chosen_before_the_volume_is_there() {
    let mut world = waiting("dynamic");
    assert_eq!(world.round(), NOTHING, "it waits for the claim");
    world.disk("made", "a", "1Gi").bind("data", "made").show("data");
    assert_eq!(world.decide(), NOTHING, "it waits until the scheduler has seen the volume");
    assert_eq!(world.round(), ["p on a"]);
}

#[test]
fn a_pod_gives_up_its_node_when_its_volume_cannot_come() {
    let after = |class: &str, change: fn(&mut World) -> &mut World| change(&mut waiting(class)).round().join("; ");
    // The `claimRef` is cleared before the scheduler sees the result of its own patch.
    let reset = after("static", |world| world.patch("v", r#"{"spec":{"claimRef":null}}"#));
    assert_eq!(reset, r#"p failed: ClaimRef got reset for pv "v""#);
    assert_eq!(after("static", |world| world.claim("other", "static", "1Gi").bind("other", "v")), reset);
    let dropped = after("dynamic", |world| world.patch("data", r#"{"metadata":{"annotations":null}}"#));
    assert_eq!(dropped, r#"p failed: provisioning failed for PVC "data""#);
    let gone = after("static", |world| world.delete("v"));
    assert_eq!(gone, r#"p failed: failed to check binding: persistentvolume "v" not found"#);
    let replaced = after("dynamic", |world| world.claim("data", "dynamic", "1Gi"));
    assert_eq!(replaced, r#"p failed: failed to check provisioning pvc: persistentvolumeclaim "data" not found"#);
    assert_eq!(after("dynamic", |world| world.delete("a")), r#"p failed: failed to get node "a": node "a" not found"#);
    let moved = after("static", |world| world.patch("a", r#"{"metadata":{"labels":{"host":"z"}}}"#));
    assert!(moved.starts_with(r#"p failed: pv "v" node affinity doesn't match node "a""#), "{moved}");
    assert_eq!(after("static", |world| world.delete("p").bind("data", "v")), "");
}

#[test]
fn a_pod_waits_for_its_volumes_as_long_as_the_profile_says() {
    let text = "{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, \
                profiles: [{pluginConfig: [{name: VolumeBinding, args: {bindTimeoutSeconds: 30}}]}]}";
    for (options, seconds) in [(Options::default(), 600), (configuration::parse(text.as_bytes()).expect("valid"), 30)] {
        let mut world = World::with(options);
        assert_eq!(world.claim("data", "dynamic", "1Gi").pod("p", &["data"]).round(), ["p chose a data=new"]);
        let deadline = Instant(world.now.0 + seconds * SECOND);
        assert_eq!(world.round(), NOTHING);
        assert_eq!(world.scheduler.wakes_at(), Some(deadline));
        world.now = deadline;
        assert_eq!(world.round(), ["p failed: context deadline exceeded"]);
        assert_eq!(world.round(), ["p chose a data=new"]);
    }
}

#[test]
fn a_failed_write_frees_the_volumes_that_were_not_written() {
    let mut world = World::new();
    world.disk("v", "a", "1Gi").disk("w", "a", "2Gi").claim("x", "static", "1Gi").claim("y", "static", "2Gi").round();
    world.pod("p", &["x", "y"]).patch("v", r#"{"metadata":{"labels":{"k":"v"}}}"#).show("p");
    assert_eq!(world.decide(), ["p conflicts on v"]);
    assert_eq!(world.delete("p").claim("z", "static", "2Gi").pod("q", &["z"]).round(), ["q chose a z=w"]);
}

#[test]
fn a_reservation_outlasts_a_new_list_of_the_same_objects() {
    let mut world = World::new();
    world.disk("v", "a", "1Gi").claim("x", "static", "1Gi").claim("y", "static", "1Gi").round();
    let listed = world.objects["v"].1.clone();
    assert_eq!(world.pod("p", &["x"]).round(), ["p chose a x=v"]);
    world.scheduler.apply_change(Volume, "", "v", Some(&listed));
    world.pod("q", &["y"]).show("q");
    assert_eq!(world.decide(), [NO_VOLUME]);
}

#[test]
fn a_gang_reserves_volumes_for_all_members_or_for_none() {
    let mut world = World::new();
    let gang =
        parse(&format!(r#"{{"metadata":{{"labels":{{"{GROUP}":"g"}},"annotations":{{"{MIN_AVAILABLE}":"2"}}}}}}"#));
    for (pod, claim) in [("p", "x"), ("q", "y")] {
        world.claim(claim, "static", "1Gi").pod(pod, &[claim]).apply(pod, &gang);
    }
    let said = world.disk("v", "a", "1Gi").claim("z", "static", "1Gi").pod("single", &["z"]).round();
    assert!(said[0].starts_with("pod group g: nodes for 1 of 2 pods"), "{said:?}");
    assert_eq!(said[2..], ["single chose a z=v"]);
    assert_eq!(world.disk("v2", "b", "1Gi").disk("v3", "c", "1Gi").round(), ["p chose b x=v2", "q chose c y=v3"]);
    assert_eq!(world.bind("x", "v2").round(), NOTHING);
    assert_eq!(world.delete("v3").round().len(), 1, "only q has failed");
    assert_eq!(world.scheduler.queue_lengths().iter().sum::<usize>(), 2, "both are tried again");
}

#[test]
fn preemption_chooses_a_node_that_has_a_volume() {
    let mut world = World::new();
    let large = r#"{"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":"4"}}}]}}"#;
    for (pod, node, priority) in [("on-a", "a", 0), ("on-b", "b", 5), ("on-c", "c", 0)] {
        world
            .pod(pod, &[])
            .patch(pod, large)
            .apply(pod, &value!({ "spec": { "nodeName": node, "priority": (i64::from(priority)) } }));
    }
    world.disk("v", "b", "1Gi").claim("data", "static", "1Gi").round();
    world.pod("p", &["data"]).patch("p", large).patch("p", r#"{"spec":{"priority":9}}"#).show("p");
    let outcomes = world.scheduler.schedule(world.now, 1);
    let [Outcome::Unschedulable(why)] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert_eq!(why.victims.iter().map(|pod| pod.name.as_str()).collect::<Vec<_>>(), ["on-b"]);
    assert_eq!(world.delete("on-b").round(), ["p chose b data=v"]);
}

/// Creates a world in which pod p needs 2Gi from a CSI driver. The driver publishes its storage capacity.
fn with_driver() -> World {
    let mut world = World::new();
    world.create(Driver, "driver", value!({ "spec": { "storageCapacity": true } }));
    world.claim("data", "dynamic", "2Gi").pod("p", &["data"]);
    world
}

fn capacity(size: &str) -> Value {
    value!({ "storageClassName": "dynamic", "capacity": size, "nodeTopology": { "matchLabels": { "host": "b" } } })
}

#[test]
fn a_volume_is_created_only_where_its_driver_has_room() {
    for (patch, expected) in [
        (r#"{"capacity":"2Gi"}"#, "p chose b data=new"),
        (r#"{"capacity":"1Gi"}"#, NO_STORAGE),
        (r#"{"capacity":null}"#, NO_STORAGE),
        (r#"{"maximumVolumeSize":"1Gi"}"#, NO_STORAGE),
        (r#"{"capacity":"0","maximumVolumeSize":"2Gi"}"#, "p chose b data=new"),
        (r#"{"storageClassName":"static"}"#, NO_STORAGE),
        (r#"{"nodeTopology":null}"#, NO_STORAGE),
        (r#"{"nodeTopology":{}}"#, "p chose a data=new"),
        (r#"{"nodeTopology":{"matchExpressions":[{"key":"ssd","operator":"Exists"}]}}"#, NO_STORAGE),
    ] {
        let mut world = with_driver();
        assert_eq!(
            world.create(StorageCapacity, "room", capacity("9Gi")).patch("room", patch).round(),
            [expected],
            "{patch}"
        );
    }
    assert_eq!(with_driver().patch("data", r#"{"spec":{"resources":null}}"#).round(), ["p chose a data=new"]);
}

#[test]
fn more_capacity_wakes_only_pods_with_claims() {
    let mut world = with_driver();
    world.pod("plain", &[]).patch("plain", r#"{"spec":{"nodeSelector":{"host":"z"}}}"#);
    assert_eq!(world.round().len(), 2);
    assert_eq!(world.create(StorageCapacity, "room", capacity("1Gi")).round(), [NO_STORAGE]);
    assert_eq!(world.patch("room", r#"{"capacity":"1Mi"}"#).round(), NOTHING);
    assert_eq!(world.patch("room", r#"{"capacity":"2Gi"}"#).round(), ["p chose b data=new"]);

    let mut world = with_driver();
    world.create(StorageCapacity, "room", capacity("2Gi")).show("room");
    assert_eq!(world.delete("room").round(), [NO_STORAGE]);
    assert_eq!(world.patch("driver", r#"{"spec":{"storageCapacity":false}}"#).round(), ["p chose a data=new"]);
}

#[test]
fn the_message_says_why_a_claim_cannot_be_used() {
    let first =
        |patch: &str| World::new().claim("x", "static", "1Gi").patch("x", patch).pod("p", &["x"]).round().remove(0);
    let lost = r#"persistentvolumeclaim "x" bound to non-existent persistentvolume "v"."#;
    assert_eq!(first(r#"{"spec":{"volumeName":"v"},"status":{"phase":"Lost"}}"#), lost);
    let completed =
        r#"{"metadata":{"annotations":{"pv.kubernetes.io/bind-completed":"yes"}},"spec":{"volumeName":"v"}}"#;
    assert_eq!(first(completed), r#"persistentvolume "v" not found."#);
    assert_eq!(first(r#"{"spec":{"volumeName":"v"}}"#), "pod has unbound immediate PersistentVolumeClaims.");
    let deleted = r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#;
    assert_eq!(first(deleted), r#"persistentvolumeclaim "x" is being deleted."#);

    let mut world = World::new();
    world.disk("v", "a", "1Gi").claim("x", "static", "1Gi").bind("x", "v").claim("y", "static", "1Gi");
    let both = "2 node(s) didn't match PersistentVolume's node affinity, 3 node(s) didn't find available persistent volumes to bind.";
    assert_eq!(world.pod("p", &["x", "y"]).round(), [both]);
}

#[test]
fn an_ephemeral_volume_needs_a_claim_that_the_pod_owns() {
    let mut world = World::new();
    world.pod("p", &[]).patch("p", r#"{"spec":{"volumes":[{"name":"tmp","ephemeral":{}}]}}"#);
    assert_eq!(
        world.round(),
        [r#"waiting for ephemeral volume controller to create the persistentvolumeclaim "p-tmp"."#]
    );
    let foreign = "PVC ns/p-tmp was not created for pod ns/p (pod is not owner).";
    assert_eq!(world.claim("p-tmp", "dynamic", "1Gi").round(), [foreign]);
    let owner = value!({ "controller": true, "uid": (world.text("p", &["metadata", "uid"])) });
    world.apply("p-tmp", &value!({ "metadata": { "ownerReferences": [owner] } }));
    let missing = "3 node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s).";
    assert_eq!(world.disk("v", "b", "1Gi").bind("p-tmp", "v").delete("v").round(), [missing]);
    assert_eq!(world.disk("v", "b", "1Gi").round(), ["p on b"]);
}

/// Disks appear and change, the binder works at random times, and the scheduler sees each object late.
#[test]
fn no_volume_gets_two_claims_however_late_the_scheduler_sees_changes() {
    const COUNT: u64 = 6;
    for seed in 0..100 {
        let (mut world, mut rng) = (World::new(), SeededRng::new(seed));
        for number in 0..COUNT {
            let claim = format!("claim{number}");
            world.claim(&claim, "static", "1Gi").pod(&format!("pod{number}"), &[&claim]);
        }
        let (mut holders, mut placed) = (BTreeMap::new(), BTreeSet::new());
        for step in 0..200 {
            let calm = step >= 160;
            let disk = format!("disk{}", if calm { step % COUNT } else { rng.below(COUNT) });
            if !world.objects.contains_key(&disk) {
                world.disk(&disk, ["a", "b", "c"][rng.below(3) as usize], "1Gi");
            }
            let holder = world.text(&disk, &["spec", "claimRef", "name"]).to_owned();
            if !holder.is_empty() {
                assert_eq!(*holders.entry(disk.clone()).or_insert_with(|| holder.clone()), holder, "seed {seed}");
            }
            if !holder.is_empty() && (calm || rng.below(4) == 0) {
                world.bind(&holder, &disk);
            } else if !calm {
                world.patch(&disk, r#"{"metadata":{"labels":{"touched":"yes"}}}"#);
            }
            for name in world.unseen.clone().keys().filter(|_| calm || rng.below(3) == 0) {
                world.show(name);
            }
            for said in world.decide() {
                let Some((pod, node)) = said.split_once(" on ").filter(|_| !said.contains("conflicts")) else {
                    continue;
                };
                let volume = world.text(&pod.replace("pod", "claim"), &["spec", "volumeName"]);
                let terms = world.objects[volume].1.path(&["spec", "nodeAffinity", "required", "nodeSelectorTerms"]);
                assert_eq!(terms, Some(&value!([(on_host(node))])), "seed {seed}");
                placed.insert(volume.to_owned());
            }
        }
        assert_eq!(placed.len() as u64, COUNT, "seed {seed}: every pod runs, with a disk of its own");
    }
}

#[test]
fn the_shape_decides_whether_roomy_or_tight_volumes_are_preferred() {
    let packing =
        b"{apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration, profiles: [{pluginConfig:
        [{name: VolumeBinding, args: {shape: [{utilization: 20, score: 0}, {utilization: 90, score: 10}]}}]}]}";
    let packing = configuration::parse(packing).expect("it is valid");
    for (options, expected) in [(Options::default(), "p chose b x=roomy"), (packing, "p chose c x=tight")] {
        let mut world = World::with(options);
        world.disk("half", "a", "2Gi").disk("roomy", "b", "9Gi").disk("tight", "c", "1Gi").claim("x", "static", "1Gi");
        assert_eq!(world.pod("p", &["x"]).patch("p", r#"{"spec":{"affinity":null}}"#).round(), [expected]);
    }
}

#[test]
fn a_pod_waits_for_a_node_with_its_required_driver() {
    let mut world = with_driver();
    world.patch("driver", r#"{"spec":{"storageCapacity":false,"preventPodSchedulingIfMissing":true}}"#);
    assert_eq!(world.round(), ["3 driver CSI driver is not installed on the node."]);
    let drivers = value!({ "spec": { "drivers": [{ "name": "driver" }] } });
    world.scheduler.apply_change(WatchedKind::VolumeLimits, "", "c", Some(&drivers));
    assert_eq!(world.round(), ["p chose c data=new"]);
}

#[test]
fn a_victim_that_waits_for_its_volume_is_scheduled_again() {
    let fills_a = r#"{"spec":{"nodeSelector":{"host":"a"},"containers":[{"resources":{"requests":{"cpu":"4"}}}]}}"#;
    let mut world = World::new();
    assert_eq!(world.claim("x", "dynamic", "1Gi").pod("p", &["x"]).patch("p", fills_a).round(), ["p chose a x=new"]);
    world.pod("high", &[]).patch("high", fills_a).patch("high", r#"{"spec":{"priority":9}}"#);
    assert_eq!(world.round()[1], "p failed: preempted by DefaultPreemption");
    assert_eq!(world.round()[0], "high on a");
}
