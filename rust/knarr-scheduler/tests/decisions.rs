//! Goal: knarr's scheduler decides like kube-scheduler. Method: an unmodified kube-scheduler has decided random
//! cases (`tests/peers/oracle/scheduler.py`). knarr must find the same feasible nodes with the same scores, and must
//! give the same message if no node fits.

use std::collections::BTreeMap;

use knarr_base::{Instant, SeededRng};
use knarr_scheduler::changes::watched_kind_of;
use knarr_scheduler::{Options, Outcome, Scheduler};
use knarr_value::{Value, json};

/// The recorded cases, or those in the file that DECISIONS names.
#[allow(clippy::disallowed_methods, reason = "a test reads its data")]
fn cases() -> Vec<Value> {
    let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/decisions.json").to_owned();
    let text = std::fs::read(std::env::var("DECISIONS").unwrap_or(recorded)).expect("the file exists");
    json::parse(&text).expect("JSON").value.as_list().expect("a list").to_vec()
}

fn put(scheduler: &mut Scheduler, object: &Value) {
    let (namespace, name) = (object.str_at(&["metadata", "namespace"]), object.str_at(&["metadata", "name"]));
    scheduler.apply_change(watched_kind_of(object).expect("the scheduler reads it"), namespace, name, Some(object));
}

/// Describes how knarr's result differs from kube-scheduler's in one case. None if they agree.
fn difference(case: &Value) -> Option<String> {
    let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    for team in ["a", "b"] {
        let object = knarr_value::value!({ "metadata": { "labels": { "team": team } } });
        scheduler.put_namespace(&format!("team-{team}"), Some(&object));
    }
    case.get("objects")
        .and_then(Value::as_list)
        .expect("objects")
        .iter()
        .for_each(|object| put(&mut scheduler, object));
    let mut pod = case.get("pod").expect("a pod").clone();
    pod.set_path(&["spec", "schedulerName"], "default-scheduler");
    let ours: BTreeMap<String, i64> =
        scheduler.feasible_and_scores(&pod).into_iter().map(|(node, score)| (node.to_string(), score)).collect();
    let scores = case.get("scores").and_then(Value::as_map).expect("scores").iter();
    let mut theirs: BTreeMap<String, i64> =
        scores.map(|(node, score)| (node.to_string(), score.as_i64().expect("a number"))).collect();
    // kube-scheduler skips scoring if only one node is feasible, so use knarr's score for that node.
    let node = case.str_at(&["node"]);
    if theirs.is_empty() && !node.is_empty() {
        theirs.insert(node.to_owned(), ours.get(node).copied().unwrap_or(-1));
    }
    if ours != theirs {
        return Some(format!("knarr {ours:?}, kube-scheduler {theirs:?}"));
    }
    scheduler.put_pod(&pod);
    let message = match scheduler.schedule(Instant(0), 1).pop() {
        Some(Outcome::Unschedulable(why)) => why.message,
        _ => String::new(),
    };
    let expected = case.str_at(&["message"]);
    (message != expected).then(|| format!("knarr {message:?}, kube-scheduler {expected:?}"))
}

#[test]
fn kube_scheduler_decides_the_same() {
    let cases = cases();
    let differ: Vec<String> = cases
        .iter()
        .filter_map(|case| Some(format!("case {}: {}", case.get("seed")?.as_i64()?, difference(case)?)))
        .collect();
    assert!(differ.is_empty(), "{} of {} cases differ:\n{}", differ.len(), cases.len(), differ.join("\n"));
}
