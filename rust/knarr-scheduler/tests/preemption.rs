//! Tests preemption: which pods are evicted, on which node, and which pods may not take the freed resources meanwhile.

#![allow(clippy::expect_used)]

use knarr_base::{Instant, SeededRng};
use knarr_scheduler::{Options, Outcome, Scheduler};
use knarr_value::{Value, json};

const MINUTE: u64 = 60_000_000_000;

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("test JSON").value
}

/// Creates a scheduler with these nodes, given as (name, cpu).
fn scheduler(nodes: &[(&str, u32)]) -> Scheduler {
    let mut made = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    for (name, cpu) in nodes {
        made.put_node(&value(&format!(
            r#"{{"metadata":{{"name":"{name}"}},"status":{{"allocatable":{{"cpu":"{cpu}","pods":"99"}}}}}}"#
        )));
    }
    made
}

/// Creates a pod that requests `cpu` and has the label `app=<name>`. `more` holds extra JSON fields for the spec, and
/// `status` holds the fields of the status.
fn pod(name: &str, priority: i64, cpu: u32, more: &str, status: &str) -> Value {
    value(&format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"ns","uid":"{name}","labels":{{"app":"{name}"}}}},"status":{{{status}}},
            "spec":{{{more}"schedulerName":"default-scheduler","priority":{priority},
            "containers":[{{"name":"c","resources":{{"requests":{{"cpu":"{cpu}"}}}}}}]}}}}"#
    ))
}

fn runs(scheduler: &mut Scheduler, name: &str, priority: i64, cpu: u32, node: &str, started: &str) {
    let (bound, status) = (format!(r#""nodeName":"{node}","#), format!(r#""startTime":"2024-01-01T00:00:{started}Z""#));
    scheduler.put_pod(&pod(name, priority, cpu, &bound, &status));
}

/// Runs one round and describes each pod's outcome: its node, its nominated node and victims, or its failure message.
fn round(scheduler: &mut Scheduler, at: u64) -> Vec<String> {
    let outcomes = scheduler.schedule(Instant(at * MINUTE), 10);
    let shown = outcomes.into_iter().map(|outcome| match outcome {
        Outcome::Assigned(to) => format!("{} on {}", to.name, to.node),
        Outcome::Unschedulable(why) => match why.nominated {
            Some(node) => {
                let victims: Vec<&str> = why.victims.iter().map(|victim| victim.name.as_str()).collect();
                format!("{} to {node} for {}", why.name, victims.join(","))
            }
            None => format!("{}: {}", why.name, why.message),
        },
        other => panic!("{other:?}"),
    });
    shown.collect()
}

/// Marks a pod as preempted and terminating. The caller removes the pod later.
fn ends(scheduler: &mut Scheduler, name: &str, priority: i64, cpu: u32, node: &str) {
    let condition = r#""conditions":[{"type":"DisruptionTarget","status":"True","reason":"PreemptionByScheduler"}]"#;
    let mut marked = pod(name, priority, cpu, &format!(r#""nodeName":"{node}","#), condition);
    marked.set_path(&["metadata", "deletionTimestamp"], "2024-01-01T00:00:00Z");
    scheduler.put_pod(&marked);
}

#[test]
fn the_least_important_end_and_their_room_is_kept() {
    let mut scheduler = scheduler(&[("a", 10)]);
    runs(&mut scheduler, "two", 1, 2, "a", "00");
    runs(&mut scheduler, "three", 2, 3, "a", "00");
    runs(&mut scheduler, "four", 3, 4, "a", "00");
    scheduler.put_pod(&pod("high", 4, 5, "", ""));
    assert_eq!(round(&mut scheduler, 1), ["high to a for three,two"]);
    ends(&mut scheduler, "two", 1, 2, "a");
    ends(&mut scheduler, "three", 2, 3, "a");
    scheduler.remove_pod("ns", "two");
    let waits = "high: 0/1 nodes are available: 1 Insufficient cpu. \
                 preemption: not eligible due to a terminating pod on the nominated node.";
    assert_eq!(round(&mut scheduler, 2), [waits]);
    // The victims are gone, and `high` gets their resources. Of the new pods, only `small` fits next to it.
    scheduler.remove_pod("ns", "three");
    scheduler.put_pod(&pod("late", 2, 2, "", ""));
    scheduler.put_pod(&pod("small", 2, 1, "", ""));
    let late = "late: 0/1 nodes are available: 1 Insufficient cpu. \
                preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod.";
    assert_eq!(round(&mut scheduler, 3), ["high on a", late, "small on a"]);
}

#[test]
fn the_room_is_kept_from_lower_pods_before_the_higher_one_is_tried_again() {
    let mut scheduler = scheduler(&[("a", 4)]);
    runs(&mut scheduler, "low", 1, 4, "a", "00");
    scheduler.put_pod(&pod("high", 9, 4, "", ""));
    assert_eq!(round(&mut scheduler, 1), ["high to a for low"]);
    scheduler.remove_pod("ns", "low");
    scheduler.put_pod(&pod("thief", 1, 4, "", ""));
    let refused = scheduler.schedule(Instant(MINUTE + 1), 10);
    assert!(matches!(&refused[..], [Outcome::Unschedulable(why)] if why.name == "thief"), "{refused:?}");
    assert_eq!(round(&mut scheduler, 2)[0], "high on a");
}

/// A running pod: its name, priority, cpu, node, and the seconds field of its start time.
type Running = (&'static str, i64, u32, &'static str, &'static str);

#[test]
fn that_node_is_best_where_the_least_is_lost() {
    let cases: [(&str, &[Running], &str); 5] = [
        ("a lower priority", &[("x", 5, 4, "a", "00"), ("y", 4, 4, "b", "00")], "high to b for y"),
        ("fewer pods", &[("x", 1, 2, "a", "00"), ("y", 1, 2, "a", "00"), ("z", 1, 4, "b", "00")], "high to b for z"),
        ("the younger", &[("x", 1, 4, "a", "00"), ("y", 1, 4, "b", "30")], "high to b for y"),
        ("no budget", &[("kept", 1, 4, "a", "30"), ("y", 2, 4, "b", "00")], "high to b for y"),
        (
            "the younger of two",
            &[("x", 1, 2, "a", "00"), ("y", 1, 2, "a", "30"), ("z", 99, 4, "b", "00")],
            "high to a for y",
        ),
    ];
    for (why, pods, expected) in cases {
        let mut scheduler = scheduler(&[("a", 4), ("b", 4)]);
        let budget = r#"{"spec":{"selector":{"matchLabels":{"app":"kept"}}},"status":{"disruptionsAllowed":0}}"#;
        scheduler.put_budget("ns", "budget", Some(&value(budget)));
        for (name, priority, cpu, node, started) in pods {
            runs(&mut scheduler, name, *priority, *cpu, node, started);
        }
        let wants = if expected.ends_with("a for y") { 2 } else { 4 };
        scheduler.put_pod(&pod("high", 9, wants, "", ""));
        assert_eq!(round(&mut scheduler, 1), [expected], "{why}");
    }
}

#[test]
fn nobody_ends_in_vain() {
    let mut scheduler = scheduler(&[("a", 4), ("b", 2)]);
    runs(&mut scheduler, "low", 1, 1, "a", "00");
    runs(&mut scheduler, "equal", 9, 3, "a", "00");
    let message = |scheduler: &mut Scheduler, pod: &Value, at| {
        scheduler.put_pod(pod);
        let said = round(scheduler, at).join(";");
        said.split_once("preemption: ").map_or(said.clone(), |(_, reason)| reason.to_owned())
    };
    let never = message(&mut scheduler, &pod("p", 9, 4, r#""preemptionPolicy":"Never","#, ""), 1);
    assert_eq!(never, "not eligible due to preemptionPolicy=Never.");
    scheduler.remove_pod("ns", "p");
    let vain = "0/2 nodes are available: 1 Insufficient cpu, 1 Preemption is not helpful for scheduling.";
    assert_eq!(message(&mut scheduler, &pod("q", 9, 4, "", ""), 2), vain);
    scheduler.remove_pod("ns", "q");
    // A nomination is cleared if preemption can no longer make room for the pod.
    let text = message(&mut scheduler, &pod("r", 9, 4, "", r#""nominatedNodeName":"a""#), 3);
    assert_eq!(text, "r to  for ");
}

#[test]
fn pods_end_for_one_that_they_exclude() {
    let host = r#""topologyKey":"kubernetes.io/hostname","labelSelector":{"matchLabels":{"app":"low"}}"#;
    let apart = format!(
        r#""affinity":{{"podAntiAffinity":{{"requiredDuringSchedulingIgnoredDuringExecution":[{{{host}}}]}}}},"#
    );
    let spread =
        format!(r#""topologySpreadConstraints":[{{"maxSkew":1,"whenUnsatisfiable":"DoNotSchedule",{host}}}],"#);
    for (why, relation, victims) in [("anti-affinity", apart, "low"), ("topology spread", spread, "low")] {
        let mut made = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
        for name in ["a", "b"] {
            made.put_node(&value(&format!(
                r#"{{"metadata":{{"name":"{name}","labels":{{"kubernetes.io/hostname":"{name}"}}}},"status":{{"allocatable":{{"cpu":"9","pods":"99"}}}}}}"#
            )));
        }
        // Node b is full of pods that are more important.
        runs(&mut made, "rest", 99, 9, "b", "00");
        runs(&mut made, "low", 1, 1, "a", "00");
        runs(&mut made, "other", 1, 1, "a", "00");
        let mut high = pod("high", 9, 1, &relation, "");
        high.set_path(&["metadata", "labels", "app"], "low");
        made.put_pod(&high);
        assert_eq!(round(&mut made, 1), [format!("high to a for {victims}")], "{why}");
        made.remove_pod("ns", "low");
        assert_eq!(round(&mut made, 2), ["high on a"], "{why}");
    }
}
