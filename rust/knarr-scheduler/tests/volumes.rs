//! Goal: pods run where their volumes are, within the zones, limits and access modes. `volume_binding.rs` tests how
//! volumes are chosen. Method: claims, volumes and classes as values.

#![allow(clippy::expect_used)]

use knarr_base::{Instant, SeededRng};
use knarr_scheduler::{Options, Outcome, PendingAssignment, Scheduler};
use knarr_value::{Value, json};

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("test JSON").value
}

/// Creates a scheduler with two nodes and two storage classes: one WaitForFirstConsumer and one Immediate.
fn scheduler() -> Scheduler {
    let mut made = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    for name in ["a", "b"] {
        made.put_node(&value(&format!(
            r#"{{"metadata":{{"name":"{name}","labels":{{"host":"{name}"}}}},"status":{{"allocatable":{{"cpu":"4","memory":"8Gi","pods":"9"}}}}}}"#
        )));
    }
    for (name, provisioner, binding) in
        [("waits", "kubernetes.io/no-provisioner", "WaitForFirstConsumer"), ("now", "x/y", "Immediate")]
    {
        let class = value(&format!(r#"{{"provisioner":"{provisioner}","volumeBindingMode":"{binding}"}}"#));
        made.change_volumes(|known| known.put_class(name, Some(&class)));
    }
    made
}

fn claim(scheduler: &mut Scheduler, name: &str, class: &str, volume: &str, mode: &str) {
    let phase = if volume.is_empty() { "Pending" } else { "Bound" };
    let object = value(&format!(
        r#"{{"spec":{{"storageClassName":"{class}","volumeName":"{volume}","accessModes":["{mode}"],
            "resources":{{"requests":{{"storage":"1Gi"}}}}}},"status":{{"phase":"{phase}"}}}}"#
    ));
    scheduler.change_volumes(|known| known.put_claim("ns", name, Some(&object)));
}

fn volume(scheduler: &mut Scheduler, name: &str, host: &str, phase: &str) {
    let object = value(&format!(
        r#"{{"spec":{{"storageClassName":"waits","accessModes":["ReadWriteOnce"],"capacity":{{"storage":"2Gi"}},"nodeAffinity":{{"required":
            {{"nodeSelectorTerms":[{{"matchExpressions":[{{"key":"host","operator":"In","values":["{host}"]}}]}}]}}}}}},
            "status":{{"phase":"{phase}"}}}}"#
    ));
    scheduler.change_volumes(|known| known.put_volume(name, Some(&object)));
}

fn pod(scheduler: &mut Scheduler, name: &str, claim: &str) {
    scheduler.put_pod(&value(&format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"ns","uid":"{name}"}},"spec":{{"schedulerName":"default-scheduler",
            "volumes":[{{"name":"v","persistentVolumeClaim":{{"claimName":"{claim}"}}}}]}}}}"#
    )));
}

/// Runs one round, minutes after the previous round. Returns each pod's outcome, without the preemption message.
fn round(scheduler: &mut Scheduler, at: u64) -> Vec<String> {
    let outcomes = scheduler.schedule(Instant(at * 600_000_000_000), 10);
    let shown = outcomes.into_iter().map(|outcome| match outcome {
        Outcome::Assigned(to) => format!("{} on {}", to.name, to.node),
        Outcome::Chosen(PendingAssignment { assignment, reservations }) => {
            let claims: Vec<&str> = reservations.iter().map(|each| each.claim.name.as_str()).collect();
            format!("{} chose {} for {}", assignment.name, assignment.node, claims.join(","))
        }
        Outcome::Unschedulable(why) => {
            let reason = why.message.split(" preemption: ").next().unwrap_or_default();
            format!("{}: {reason}", why.name)
        }
        other => panic!("{other:?}"),
    });
    shown.collect()
}

#[test]
fn a_pod_goes_where_its_volume_is() {
    let mut scheduler = scheduler();
    pod(&mut scheduler, "p", "c");
    let missing = r#"p: 0/2 nodes are available: persistentvolumeclaim "c" not found."#;
    assert_eq!(round(&mut scheduler, 1), [missing]);
    claim(&mut scheduler, "c", "now", "", "ReadWriteOnce");
    let unbound = "p: 0/2 nodes are available: pod has unbound immediate PersistentVolumeClaims.";
    assert_eq!(round(&mut scheduler, 2), [unbound]);
    volume(&mut scheduler, "v", "b", "Bound");
    claim(&mut scheduler, "c", "now", "v", "ReadWriteOnce");
    assert_eq!(round(&mut scheduler, 3), ["p on b"]);
}

#[test]
fn a_claim_for_one_pod_has_one() {
    let mut scheduler = scheduler();
    claim(&mut scheduler, "c", "now", "v", "ReadWriteOncePod");
    volume(&mut scheduler, "v", "a", "Bound");
    pod(&mut scheduler, "p", "c");
    pod(&mut scheduler, "q", "c");
    let taken = "q: 0/2 nodes are available: 2 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod.";
    assert_eq!(round(&mut scheduler, 1), ["p on a", taken]);
    claim(&mut scheduler, "d", "now", "w", "ReadWriteOncePod");
    volume(&mut scheduler, "w", "a", "Bound");
    pod(&mut scheduler, "r", "d");
    assert_eq!(round(&mut scheduler, 2), [taken, "r on a"], "the same requirements, but another claim");
    scheduler.remove_pod("ns", "p");
    assert_eq!(round(&mut scheduler, 3), ["q on a"]);
}

/// Adds a pod with one volume of the given `source`. The pod runs on `node`, or is pending if `node` is empty.
fn with_disk(scheduler: &mut Scheduler, name: &str, node: &str, source: &str) {
    scheduler.put_pod(&value(&format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"ns","uid":"{name}"}},"spec":{{"schedulerName":"default-scheduler",
            "nodeName":"{node}","volumes":[{{"name":"v",{source}}}]}}}}"#
    )));
}

#[test]
fn a_disk_has_one_writer_on_a_node() {
    let mut scheduler = scheduler();
    let disk = |only: bool| format!(r#""gcePersistentDisk":{{"pdName":"d","readOnly":{only}}}"#);
    with_disk(&mut scheduler, "x", "a", &disk(false));
    with_disk(&mut scheduler, "reads", "", &disk(true));
    assert_eq!(round(&mut scheduler, 1), ["reads on b"]);
    with_disk(&mut scheduler, "writes", "", &disk(false));
    assert_eq!(round(&mut scheduler, 2), ["writes: 0/2 nodes are available: 2 node(s) had no available disk."]);
    scheduler.remove_pod("ns", "writes");
    with_disk(&mut scheduler, "reads too", "", &disk(true));
    assert_eq!(round(&mut scheduler, 3), ["reads too on b"]);
}

#[test]
fn a_driver_attaches_only_so_many_volumes() {
    let mut scheduler = scheduler();
    for (name, node) in [("v1", "a"), ("v2", "a"), ("v3", "a")] {
        let object = value(&format!(
            r#"{{"spec":{{"csi":{{"driver":"x/y","volumeHandle":"{name}"}},"nodeAffinity":{{"required":
                {{"nodeSelectorTerms":[{{"matchExpressions":[{{"key":"host","operator":"In","values":["{node}"]}}]}}]}}}}}},
                "status":{{"phase":"Bound"}}}}"#
        ));
        scheduler.change_volumes(|known| known.put_volume(name, Some(&object)));
        claim(&mut scheduler, name, "now", name, "ReadWriteMany");
    }
    let limits = |count: u32| {
        value(&format!(r#"{{"spec":{{"drivers":[{{"name":"x/y","allocatable":{{"count":{count}}}}}]}}}}"#))
    };
    scheduler.change_volumes(|known| known.attachments.put_limits("a", Some(&limits(2))));
    pod(&mut scheduler, "p1", "v1");
    pod(&mut scheduler, "p2", "v2");
    pod(&mut scheduler, "again", "v1");
    pod(&mut scheduler, "p3", "v3");
    let full = "p3: 0/2 nodes are available: 1 node(s) didn't match PersistentVolume's node affinity, 1 node(s) exceed max volume count.";
    assert_eq!(round(&mut scheduler, 1), ["p1 on a", "p2 on a", "again on a", full]);
    scheduler.change_volumes(|known| known.attachments.put_limits("a", Some(&limits(3))));
    assert_eq!(round(&mut scheduler, 2), ["p3 on a"]);
}

#[test]
fn a_volume_stays_in_its_zone() {
    let mut scheduler = scheduler();
    for (name, zone) in [("a", "x"), ("b", "y")] {
        scheduler.put_node(&value(&format!(
            r#"{{"metadata":{{"name":"{name}","labels":{{"topology.kubernetes.io/zone":"{zone}"}}}},
                "status":{{"allocatable":{{"cpu":"4","memory":"8Gi","pods":"9"}}}}}}"#
        )));
    }
    let labelled = |zones: &str| {
        value(&format!(
            r#"{{"metadata":{{"labels":{{"failure-domain.beta.kubernetes.io/zone":"{zones}"}}}},"status":{{"phase":"Bound"}}}}"#
        ))
    };
    scheduler.change_volumes(|known| known.put_volume("v", Some(&labelled("w__y"))));
    claim(&mut scheduler, "c", "now", "v", "ReadWriteMany");
    pod(&mut scheduler, "p", "c");
    assert_eq!(round(&mut scheduler, 1), ["p on b"]);
    scheduler.change_volumes(|known| known.put_volume("v", Some(&labelled("w"))));
    pod(&mut scheduler, "q", "c");
    assert_eq!(round(&mut scheduler, 2), ["q: 0/2 nodes are available: 2 node(s) had no available volume zone."]);
    scheduler.change_volumes(|known| known.put_volume("v", Some(&labelled("w__"))));
    assert!(round(&mut scheduler, 3)[0].starts_with("q on "), "a malformed label is ignored");
}

#[test]
fn a_volume_is_created_only_in_the_allowed_topologies() {
    let outcome = |host: &str, free_volume: bool| {
        let mut scheduler = scheduler();
        let class = value(&format!(
            r#"{{"provisioner":"x/y","volumeBindingMode":"WaitForFirstConsumer",
                "allowedTopologies":[{{"matchLabelExpressions":[{{"key":"host","values":["{host}"]}}]}}]}}"#
        ));
        scheduler.change_volumes(|known| known.put_class("waits", Some(&class)));
        if free_volume {
            volume(&mut scheduler, "v", "b", "Available");
        }
        claim(&mut scheduler, "c", "waits", "", "ReadWriteOnce");
        pod(&mut scheduler, "p", "c");
        round(&mut scheduler, 1).remove(0)
    };
    assert_eq!(outcome("a", false), "p chose a for c");
    assert_eq!(outcome("b", false), "p chose b for c");
    assert!(outcome("nowhere", false).contains("2 node(s) didn't find available persistent volumes to bind"));
    assert_eq!(outcome("nowhere", true), "p chose b for c");
}
