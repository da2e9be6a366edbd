//! Chooses a node for a pod that is pinned to a few candidates (`pinning.rs`). Such a pod has no class.

use super::Scheduler;
use super::place::{ScratchBuffers, add_shortage, unschedulable_message};
use crate::nodes::Ordinal;
use crate::plugins;
use crate::state::SchedulingRequest;

impl Scheduler {
    /// Like `select_node`, for a request with candidates.
    pub(super) fn select_candidate(
        &mut self,
        request: &SchedulingRequest,
        priority: i64,
        first: Option<Ordinal>,
        is_cacheable: bool,
    ) -> Result<Ordinal, String> {
        self.open_admitted_nodes(request);
        if !request.rules.is_empty() {
            self.filter_by_relations(request, &self.nominations_at_least(priority));
        }
        let Scheduler { state, scratch: ScratchBuffers { open, feasible, .. }, .. } = self;
        let takes = |at: &Ordinal| open.contains(at.index()) && plugins::passes_load_filters(state, *at, request);
        feasible.clear();
        if let Some(at) = first.filter(takes) {
            return Ok(at);
        }
        feasible.extend(request.candidates.iter().flatten().copied().filter(takes));
        match feasible[..] {
            [] => Err(self.explain_pinned_failure(request, is_cacheable)),
            [only] => Ok(only),
            _ => {
                self.score(request);
                Ok(self.pick_best_node())
            }
        }
    }

    /// Says why no candidate fits. Unless the pod names its nodes, kube-scheduler's message gives a reason for every
    /// node of the cluster. That needs a scan, so equal pods share it.
    fn explain_pinned_failure(&mut self, request: &SchedulingRequest, is_cacheable: bool) -> String {
        let (state, version) = (&self.state, self.state_version(request));
        if request.named_nodes.is_some() || !is_cacheable || !request.shares_failures() {
            return add_shortage(state, request, &unschedulable_message(state, request));
        }
        let failures = self.profiles[request.profile].1.pinned_failures(&request.constraints);
        if let Some(failure) = failures.get(version, i64::MAX) {
            return add_shortage(state, request, failure);
        }
        let failure = unschedulable_message(state, request);
        let message = add_shortage(state, request, &failure);
        if request.shares_failures() {
            failures.put(version, i64::MAX, failure);
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use knarr_base::{Instant, Rng, SeededRng};
    use knarr_value::{Value, json};

    use super::super::{Options, Outcome, pod_key};
    use super::*;

    fn value(text: &str) -> Value {
        json::parse(text.as_bytes()).expect("JSON").value
    }

    fn node(number: u64, hostname: u64, spec: &str) -> Value {
        let metadata = format!(r#"{{"name":"n{number}","labels":{{"kubernetes.io/hostname":"n{hostname}"}}}}"#);
        value(&format!(
            r#"{{"metadata":{metadata},"spec":{{{spec}}},"status":{{"allocatable":{{"cpu":"4","pods":"9"}}}}}}"#
        ))
    }

    /// `spec` holds further members of the pod's spec.
    fn pod(name: &str, cpu: u64, spec: &str) -> Value {
        let containers = format!(r#"[{{"name":"c","resources":{{"requests":{{"cpu":"{cpu}"}}}}}}]"#);
        value(&format!(
            r#"{{"metadata":{{"namespace":"d","name":"{name}","uid":"{name}"}},
                "spec":{{"schedulerName":"default-scheduler","containers":{containers},{spec}}}}}"#
        ))
    }

    fn requirement(key: &str, number: u64) -> String {
        format!(r#"{{"key":"{key}","operator":"In","values":["n{number}"]}}"#)
    }

    fn name_term(number: u64) -> String {
        format!(r#"{{"matchFields":[{}]}}"#, requirement("metadata.name", number))
    }

    fn hostname_term(number: u64) -> String {
        format!(r#"{{"matchExpressions":[{}]}}"#, requirement("kubernetes.io/hostname", number))
    }

    fn affinity(terms: &[String]) -> String {
        let required = format!(r#"{{"nodeSelectorTerms":[{}]}}"#, terms.join(","));
        format!(r#""affinity":{{"nodeAffinity":{{"requiredDuringSchedulingIgnoredDuringExecution":{required}}}}}"#)
    }

    fn selector(number: u64) -> String {
        format!(r#""nodeSelector":{{"kubernetes.io/hostname":"n{number}"}}"#)
    }

    /// 200 nodes, of which the last is cordoned.
    fn cluster() -> Scheduler {
        let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
        (0..199).for_each(|number| scheduler.put_node(&node(number, number, "")));
        scheduler.put_node(&node(199, 199, r#""unschedulable":true"#));
        scheduler
    }

    /// The pod's node, or else the scheduler's message.
    fn decide(scheduler: &mut Scheduler, pod: &Value) -> String {
        scheduler.put_pod(pod);
        match &scheduler.schedule(Instant(0), 1)[..] {
            [Outcome::Assigned(assignment)] => assignment.node.to_string(),
            [Outcome::Unschedulable(why)] => why.message.clone(),
            outcomes => panic!("{outcomes:?}"),
        }
    }

    #[test]
    fn a_pinned_pod_has_one_candidate_and_makes_no_class() {
        let mut scheduler = cluster();
        let reach = format!(r#"{{"required":{{"nodeSelectorTerms":[{}]}}}}"#, hostname_term(3));
        let volume = value(&format!(r#"{{"metadata":{{"name":"v"}},"spec":{{"nodeAffinity":{reach}}}}}"#));
        let claim = value(
            r#"{"metadata":{"namespace":"d","name":"c","annotations":{"pv.kubernetes.io/bind-completed":"yes"}},
                "spec":{"volumeName":"v"},"status":{"phase":"Bound"}}"#,
        );
        scheduler.change_volumes(|known| known.put_volume("v", Some(&volume)));
        scheduler.change_volumes(|known| known.put_claim("d", "c", Some(&claim)));
        let mount = r#""volumes":[{"name":"v","persistentVolumeClaim":{"claimName":"c"}}]"#.to_owned();
        let pins = [affinity(&[name_term(0)]), affinity(&[hostname_term(1)]), selector(2), mount];
        for (number, pin) in pins.iter().enumerate() {
            let name = format!("p{number}");
            assert_eq!(decide(&mut scheduler, &pod(&name, 3, pin)), format!("n{number}"));
            let placed = scheduler.pods[&pod_key("d", &name)].pod.clone();
            let request = scheduler.build_request(&placed).expect("a request");
            assert_eq!(request.candidates, Some(vec![Ordinal(number as u32)]));

            let message =
                decide(&mut scheduler, &pod(&format!("urgent{number}"), 3, &format!(r#""priority":9,{pin}"#)));
            assert!(message.ends_with(&format!("on node n{number}, preempting 1 victims")), "{message}");
        }
        assert_eq!(scheduler.profiles[0].1.class_count(), 0);
    }

    #[test]
    fn the_messages_are_those_of_kube_scheduler() {
        let mut scheduler = cluster();
        let both =
            format!(r#"{{"matchFields":[{},{}]}}"#, requirement("metadata.name", 1), requirement("metadata.name", 2));
        let others = "node(s) didn't satisfy plugin(s) [NodeAffinity]";
        let unselected = "198 node(s) didn't match Pod's node affinity/selector";
        let cases = [
            (affinity(&[name_term(1)]), format!("1 Insufficient cpu, 199 {others}")),
            (affinity(&[name_term(777)]), format!("200 {others}")),
            (affinity(&(0..20).map(name_term).collect::<Vec<_>>()), format!("180 {others}, 20 Insufficient cpu")),
            (affinity(&[both]), "pod affinity terms conflict".into()),
            (selector(1), format!("1 Insufficient cpu, 1 node(s) were unschedulable, {unselected}")),
            (selector(1), format!("1 Insufficient cpu, 1 node(s) were unschedulable, {unselected}")),
        ];
        for (number, (pin, reasons)) in cases.iter().enumerate() {
            let preemption = "0/200 nodes are available: 200 Preemption is not helpful for scheduling.";
            let expected = format!("0/200 nodes are available: {reasons}. preemption: {preemption}");
            assert_eq!(decide(&mut scheduler, &pod(&format!("p{number}"), 5, pin)), expected);
        }
    }

    /// Nodes come, go and share host names. Each pod is decided twice: with its candidates, and with a class.
    #[test]
    fn candidates_give_the_results_of_a_class() {
        let mut rng = SeededRng::new(1);
        let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
        for turn in 0..600 {
            let spec = ["", "", r#""unschedulable":true"#, r#""taints":[{"key":"k","effect":"NoSchedule"}]"#];
            scheduler.put_node(&node(rng.below(8), rng.below(5), spec[rng.below(4) as usize]));
            scheduler.remove_node(&format!("n{}", rng.below(24)));
            let load = format!(r#""nodeName":"n{}","priority":{}"#, rng.below(8), rng.below(3));
            scheduler.put_pod(&pod(&format!("load{}", turn % 12), rng.below(3), &load));
            let (one, other) = (rng.below(8), rng.below(8));
            let pins = [
                selector(one),
                affinity(&[name_term(one), name_term(other)]),
                affinity(&[hostname_term(one), name_term(other)]),
            ];
            scheduler.put_pod(&pod("new", rng.below(5), &format!(r#""priority":2,{}"#, pins[turn % 3])));
            let new = scheduler.pods[&pod_key("d", "new")].pod.clone();
            let pinned = scheduler.build_request(&new).expect("a request");
            assert!(pinned.candidates.is_some());
            let results = [SchedulingRequest { candidates: None, ..pinned.clone() }, pinned].map(|request| {
                scheduler.start = 0;
                scheduler.rng = Box::new(SeededRng::new(turn as u64));
                let found = scheduler.select_node(&request, 2, None, true);
                let feasible = scheduler.scratch.feasible.clone();
                (feasible, found.map_err(|why| scheduler.preempt(None, &new, Some(&request), why, false)))
            });
            assert_eq!(results[0], results[1], "turn {turn}");
        }
    }
}
