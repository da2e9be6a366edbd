//! The scheduler's metrics, under kube-scheduler's names.
//!
//! An attempt lasts from the start of the search for a node until no node fits, or until the binding has its result.
//! Source: Kubernetes, `pkg/scheduler/metrics` and `schedule_one.go`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use knarr_base::Instant;
use knarr_metrics::{Family, Histogram, exponential_bounds, write_header, write_sample};
use knarr_scheduler::{Assignment, Outcome, PendingAssignment, Unschedulable};
use knarr_value::Str;

const ATTEMPT_BOUNDS: [f64; 15] = exponential_bounds(0.001);
const POD_BOUNDS: [f64; 20] = exponential_bounds(0.01);
const ATTEMPT_COUNT_LABELS: [&str; 15] =
    ["1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "13", "14", "15+"];
/// The names of the queues, in the order of `Scheduler::pending`.
const QUEUES: [&str; 3] = ["active", "backoff", "unschedulable"];

pub struct Metrics {
    algorithm: Histogram,
    attempts: Family<Histogram, 2>,
    pods: Family<Histogram, 1>,
    pending: [AtomicUsize; QUEUES.len()],
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            algorithm: Histogram::new(&ATTEMPT_BOUNDS),
            attempts: Family::new(["result", "profile"], || Histogram::new(&ATTEMPT_BOUNDS)),
            pods: Family::new(["attempts"], || Histogram::new(&POD_BOUNDS)),
            pending: Default::default(),
        }
    }
}

impl Metrics {
    /// Renders the metrics in Prometheus' text format.
    pub fn render(&self) -> String {
        let mut text = String::new();
        let out = &mut text;
        let name = "scheduler_scheduling_algorithm_duration_seconds";
        write_header(out, name, "histogram", "Time to search a node for a pod, or the nodes for a gang.");
        self.algorithm.write(out, name, "");
        let name = "scheduler_scheduling_attempt_duration_seconds";
        write_header(out, name, "histogram", "Time to search a node for a pod, and to bind it.");
        self.attempts.for_each(|labels, histogram| histogram.write(out, name, labels));
        let name = "scheduler_schedule_attempts_total";
        write_header(out, name, "counter", "Attempts to schedule a pod, by result.");
        self.attempts.for_each(|labels, histogram| write_sample(out, name, labels, histogram.count()));
        let name = "scheduler_pod_scheduling_sli_duration_seconds";
        write_header(out, name, "histogram", "Time from a pod's first attempt until it was bound.");
        self.pods.for_each(|labels, histogram| histogram.write(out, name, labels));
        let name = "scheduler_pending_pods";
        write_header(out, name, "gauge", "Pods that wait for a node.");
        for (queue, count) in QUEUES.iter().zip(&self.pending) {
            write_sample(out, name, &format!("queue=\"{queue}\""), count.load(Relaxed));
        }
        text
    }
}

/// The scheduling attempts of an unbound pod, with the start times of the first and the last attempt.
struct Attempts {
    uid: Str,
    profile: Str,
    count: usize,
    first: Instant,
    last: Instant,
}

/// Follows pods from their first attempt until they are bound or deleted.
pub(super) struct AttemptRecorder {
    metrics: Arc<Metrics>,
    /// The attempts of unbound pods, by namespace and name.
    pods: HashMap<(Str, Str), Attempts>,
}

impl AttemptRecorder {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, pods: HashMap::new() }
    }

    /// Records a finished search for one pod or gang.
    pub fn record_search(&mut self, profile: &Str, outcomes: &[Outcome], began: Instant, now: Instant) {
        let seconds = now.since(began).as_secs_f64();
        self.metrics.algorithm.observe(seconds);
        for outcome in outcomes {
            let (namespace, name, uid) = match outcome {
                Outcome::Assigned(assignment) | Outcome::Chosen(PendingAssignment { assignment, .. }) => {
                    (&assignment.namespace, &assignment.name, &assignment.uid)
                }
                Outcome::Unschedulable(Unschedulable { namespace, name, uid, .. }) => {
                    self.metrics.attempts.with(["unschedulable", profile], |histogram| histogram.observe(seconds));
                    (namespace, name, uid)
                }
                Outcome::Released(_) | Outcome::Failed(_) => continue,
            };
            let new = || Attempts { uid: uid.clone(), profile: profile.clone(), count: 0, first: began, last: began };
            let attempts = self.pods.entry((namespace.clone(), name.clone())).or_insert_with(new);
            if attempts.uid != *uid {
                *attempts = new();
            }
            (attempts.count, attempts.last) = (attempts.count + 1, began);
        }
    }

    /// Records the result of a binding.
    pub fn record_binding(&mut self, assignment: &Assignment, bound: bool, now: Instant) {
        let key = (assignment.namespace.clone(), assignment.name.clone());
        let Some(attempts) = self.pods.remove(&key) else { return };
        let since = |start| move |histogram: &Histogram| histogram.observe(now.since(start).as_secs_f64());
        let result = if bound { "scheduled" } else { "error" };
        self.metrics.attempts.with([result, &attempts.profile], since(attempts.last));
        if bound {
            self.metrics.pods.with(
                [ATTEMPT_COUNT_LABELS[attempts.count.min(ATTEMPT_COUNT_LABELS.len()) - 1]],
                since(attempts.first),
            );
        } else {
            self.pods.insert(key, attempts);
        }
    }

    pub fn remove_pod(&mut self, pod: &(Str, Str)) {
        self.pods.remove(pod);
    }

    pub fn set_pending(&self, counts: [usize; QUEUES.len()]) {
        self.metrics.pending.iter().zip(counts).for_each(|(gauge, count)| gauge.store(count, Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_timed_from_its_first_attempt_and_an_attempt_from_its_own_start() {
        let metrics = Arc::new(Metrics::default());
        let mut recorder = AttemptRecorder::new(metrics.clone());
        let at = |seconds: u64| Instant(seconds * 1_000_000_000);
        let pod = Assignment { namespace: "n".into(), name: "a".into(), uid: "u".into(), node: "x".into() };
        for (began, bound) in [(10, false), (20, true)] {
            recorder.record_search(&"p".into(), &[Outcome::Assigned(pod.clone())], at(began), at(began + 1));
            recorder.record_binding(&pod, bound, at(began + 3));
        }
        let text = metrics.render();
        for line in [
            "scheduler_scheduling_algorithm_duration_seconds_sum 2",
            "scheduler_schedule_attempts_total{result=\"error\",profile=\"p\"} 1",
            "scheduler_scheduling_attempt_duration_seconds_sum{result=\"scheduled\",profile=\"p\"} 3",
            "scheduler_pod_scheduling_sli_duration_seconds_sum{attempts=\"2\"} 13",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert!(recorder.pods.is_empty());
    }
}
