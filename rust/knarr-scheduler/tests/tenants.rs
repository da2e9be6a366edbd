//! Goal: the pods of one namespace do not delay other namespaces' pods. Method: check the decisions and their order.

use knarr_base::{Instant, SeededRng};
use knarr_scheduler::{Options, Outcome, Pod, Scheduler, Snapshot};
use knarr_value::{Value, value};

fn node(pods: &str) -> Value {
    value!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "n" }, "status": { "allocatable": { "pods": pods } } })
}

fn scheduler(pods: &str) -> Scheduler {
    let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    scheduler.put_node(&node(pods));
    scheduler
}

fn pod(namespace: &str, number: usize) -> Value {
    let metadata = value!({ "namespace": namespace, "name": (number.to_string()) });
    value!({ "metadata": (metadata), "spec": { "schedulerName": "default-scheduler" } })
}

/// Returns `namespace/name` for each assigned pod, and the message for each unschedulable pod.
fn schedule(scheduler: &mut Scheduler, second: u64, limit: usize) -> Vec<String> {
    let describe = |outcome| match outcome {
        Outcome::Assigned(pod) => format!("{}/{}", pod.namespace, pod.name),
        Outcome::Unschedulable(pod) => pod.message,
        other => panic!("{other:?}"),
    };
    scheduler.schedule(Instant(second * 1_000_000_000), limit).into_iter().map(describe).collect()
}

#[test]
fn a_pod_does_not_wait_for_the_backlog_of_another_namespace() {
    for is_retry in [false, true] {
        let mut scheduler = scheduler("0");
        (0..200).for_each(|number| scheduler.put_pod(&pod("busy", number)));
        if is_retry {
            schedule(&mut scheduler, 0, 200);
        }
        scheduler.put_node(&node("999"));
        let mut order = schedule(&mut scheduler, 60, 50);
        scheduler.put_pod(&pod("other", 0));
        order.extend(schedule(&mut scheduler, 60, 200));
        assert_eq!(order.remove(64), "other/0");
        assert_eq!(order, (0..200).map(|number| format!("busy/{number}")).collect::<Vec<_>>());
    }
}

#[test]
fn a_snapshot_decides_in_the_given_order() {
    let mut snapshot = Snapshot::new(Options::default(), 1);
    snapshot.put(&node("50"));
    let pods = (0..50).map(|number| pod("busy", number)).chain([pod("other", 0)]);
    let decisions = snapshot.fork().decide(pods.map(|pod| Pod::from_object(&pod)).collect()).expect("distinct names");
    assert_eq!(decisions.reasons.into_keys().collect::<Vec<_>>(), [50]);
}

#[test]
fn a_pod_with_too_many_terms_constraints_or_disks_is_unschedulable() {
    let terms = ["spec", "affinity", "podAntiAffinity", "requiredDuringSchedulingIgnoredDuringExecution"];
    let term = value!({ "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway" });
    let disk = value!({ "iscsi": { "iqn": "a" } });
    for (path, item) in
        [(&terms[..], &term), (&["spec", "topologySpreadConstraints"], &term), (&["spec", "volumes"], &disk)]
    {
        for (count, expected) in [(100, "busy/0"), (101, "the pod has more than 100")] {
            let mut large = pod("busy", 0);
            large.set_path(path, Value::List(vec![item.clone(); count]));
            let mut scheduler = scheduler("9");
            scheduler.put_pod(&large);
            let result = schedule(&mut scheduler, 0, 1).concat();
            assert!(result.contains(expected), "{path:?}: {result}");
        }
    }
}

#[test]
fn host_ports_conflict_by_protocol_and_address_until_their_pod_is_gone() {
    let ports = [("TCP", ""), ("TCP", "10.0.0.1"), ("TCP", "10.0.0.2"), ("UDP", "")];
    let with_port = |number, (protocol, address): (&str, &str)| {
        let mut pod = pod("a", number);
        let port = value!({ "hostPort": 80, "protocol": protocol, "hostIP": address });
        pod.set_path(&["spec", "containers"], value!([{ "ports": [(port)] }]));
        pod
    };
    for (first, second) in ports.into_iter().flat_map(|first| ports.map(|second| (first, second))) {
        let conflicts = first == second || first.0 == second.0 && (first.1.is_empty() || second.1.is_empty());
        let mut scheduler = scheduler("9");
        scheduler.put_pod(&with_port(0, first));
        scheduler.put_pod(&with_port(1, second));
        assert_eq!(schedule(&mut scheduler, 0, 2)[1].contains("free ports"), conflicts, "{first:?} {second:?}");
        scheduler.remove_pod("a", "0");
        schedule(&mut scheduler, 60, 1);
        assert_eq!(scheduler.queue_lengths(), [0; 3]);
    }
}
