//! Goal: a `Snapshot` makes reproducible decisions, and queries do not change it. An explanation uses the state at the
//! time of the decision. Method: small clusters and seeds.

use knarr_scheduler::pod::Pod;
use knarr_scheduler::{Options, Snapshot};
use knarr_value::{Value, json};

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("JSON").value
}

fn node(name: &str, cpu: usize) -> Value {
    value(&format!(
        r#"{{"apiVersion":"v1","kind":"Node","metadata":{{"name":"{name}"}},
            "status":{{"allocatable":{{"cpu":"{cpu}","memory":"64Gi","pods":"110"}}}}}}"#
    ))
}

fn pod(name: &str, cpu: usize, priority: i64) -> Value {
    value(&format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}","namespace":"d"}},"spec":{{"priority":{priority},
            "containers":[{{"name":"c","image":"i","resources":{{"requests":{{"cpu":"{cpu}"}}}}}}]}}}}"#
    ))
}

fn cluster(nodes: usize, seed: u64) -> Snapshot {
    let mut snapshot = Snapshot::new(Options::default(), seed);
    (0..nodes).for_each(|number| snapshot.put(&node(&format!("n{number}"), 4)));
    snapshot
}

fn pods(count: usize) -> Vec<Pod> {
    (0..count).map(|number| Pod::from_object(&pod(&format!("p{number}"), 1 + number % 2, 0))).collect()
}

#[test]
fn equal_seeds_give_equal_plans_and_a_second_run_changes_nothing() {
    let plan = |seed| cluster(200, seed).decide(pods(700)).expect("different names");
    let first = plan(7);
    assert_eq!(first, plan(7));
    assert_ne!(first.nodes, plan(8).nodes);

    let mut snapshot = cluster(3, 1);
    let full = snapshot.decide(pods(20)).expect("different names");
    assert!(full.nodes.iter().any(Option::is_none));
    let waiting = snapshot.waiting().to_vec();
    let again = snapshot.decide(waiting.clone()).expect("different names");
    assert!(again.nodes.iter().all(Option::is_none), "whoever fits has a node already");
    assert_eq!(snapshot.waiting().len(), waiting.len());
    assert!(snapshot.decide(pods(1)).is_err(), "the name is taken");
}

#[test]
fn an_explanation_is_about_the_decision_as_it_was() {
    let mut snapshot = cluster(2, 1);
    let plan = snapshot
        .decide(vec![Pod::from_object(&pod("first", 4, 0)), Pod::from_object(&pod("second", 4, 0))])
        .expect("names");
    let first = snapshot.explain("d", "first").expect("decided");
    let name = |index: usize| snapshot.nodes()[plan.nodes[index].expect("a node") as usize].clone();
    assert_eq!(first.chosen, Ok(name(0)));
    assert!(first.nodes.iter().all(|seen| seen.reasons.is_empty() && !seen.scores.is_empty()), "both were free");
    let second = snapshot.explain("d", "second").expect("decided");
    for seen in &second.nodes {
        assert_eq!(seen.reasons.is_empty(), seen.node == name(1), "{seen:?}");
    }
    assert_eq!(snapshot.explain("d", "third"), None);
}

#[test]
fn a_copy_can_be_drained_without_a_change_here() {
    let mut snapshot = cluster(2, 1);
    snapshot.decide(pods(2)).expect("names");
    let mut copy = snapshot.fork();
    assert!(!copy.drain("unknown", true) && copy.drain("n0", false) && copy.drain("n1", true));
    let moved = copy.waiting().to_vec();
    assert_eq!(moved.len(), 2);
    let plan = copy.decide(moved).expect("names");
    assert_eq!(plan.nodes, [None, None]);
    assert!(plan.reasons[&0].contains("1 node(s) were unschedulable"), "{:?}", plan.reasons);
    assert!(snapshot.waiting().is_empty());
}

#[test]
fn a_pod_of_higher_priority_gets_the_node_of_another() {
    let mut snapshot = cluster(1, 1);
    snapshot.decide(vec![Pod::from_object(&pod("low", 4, 0))]).expect("names");
    let plan = snapshot.decide(vec![Pod::from_object(&pod("high", 4, 1))]).expect("names");
    assert_eq!((plan.nodes, plan.evicted.len()), (vec![Some(0)], 1));
}
