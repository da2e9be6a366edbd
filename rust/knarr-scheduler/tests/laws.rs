//! Goal: whatever nodes, pods and bindings do, no node is ever overcommitted, every pod that fits gets a node in the end,
//! and no pod is evicted needlessly. Method: a small API server makes random changes from a seed, and delivers them to
//! the scheduler late. The checks add up the requests in the server's objects.

use std::collections::{BTreeMap, VecDeque};

use knarr_base::{Instant, Rng, SeededRng};
use knarr_scheduler::{Options, Outcome, Scheduler};
use knarr_value::{Value, json};
use proptest::prelude::*;

const SECOND: u64 = 1_000_000_000;

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("JSON").value
}

fn node(name: &str, cpu: u64) -> Value {
    value(&format!(r#"{{"metadata":{{"name":"{name}"}},"status":{{"allocatable":{{"cpu":"{cpu}","pods":"99"}}}}}}"#))
}

#[derive(Clone, Debug)]
struct Pod {
    cpu: u64,
    priority: u64,
    node: Option<String>,
}

impl Pod {
    fn object(&self, name: &str) -> Value {
        let Pod { cpu, priority, node } = self;
        let node = node.as_ref().map_or(String::new(), |node| format!(r#""nodeName":"{node}","#));
        value(&format!(
            r#"{{"metadata":{{"namespace":"d","name":"{name}","uid":"{name}"}},"spec":{{{node}"priority":{priority},
                "schedulerName":"default-scheduler",
                "containers":[{{"name":"c","resources":{{"requests":{{"cpu":"{cpu}"}}}}}}]}}}}"#
        ))
    }
}

/// An API server. The scheduler sees a change when it is taken out of `changes`.
struct World {
    rng: SeededRng,
    scheduler: Scheduler,
    nodes: BTreeMap<String, u64>,
    /// Nodes that are gone for now.
    lost: BTreeMap<String, u64>,
    pods: BTreeMap<String, Pod>,
    changes: VecDeque<(&'static str, String)>,
    made: usize,
    /// A log of all decisions.
    history: Vec<String>,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = SeededRng::new(seed);
        let nodes: BTreeMap<String, u64> = (0..2 + rng.below(4)).map(|n| (format!("n{n}"), 1 + rng.below(8))).collect();
        let scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(seed)));
        let changes = nodes.keys().map(|name| ("node", name.clone())).collect();
        let (lost, pods, history) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        World { rng, scheduler, nodes, lost, pods, changes, made: 0, history }
    }

    fn pick(&mut self, of: Vec<String>) -> Option<String> {
        let position = self.rng.below(of.len() as u64) as usize;
        of.into_iter().nth(position)
    }

    fn change(&mut self) {
        match self.rng.below(8) {
            0 => {
                if let Some(name) = self.pick(self.nodes.keys().cloned().collect()) {
                    let cpu = self.nodes.remove(&name).expect("a node");
                    self.lost.insert(name.clone(), cpu);
                    self.changes.push_back(("node", name));
                }
            }
            1 | 2 => {
                if let Some(name) = self.pick(self.lost.keys().cloned().collect()) {
                    let cpu = self.lost.remove(&name).expect("a node");
                    self.nodes.insert(name.clone(), cpu);
                    self.changes.push_back(("node", name));
                }
            }
            3 => {
                if let Some(name) = self.pick(self.pods.keys().cloned().collect()) {
                    self.delete(name);
                }
            }
            _ => {
                self.made += 1;
                let (name, cpu, priority) = (format!("p{}", self.made), self.rng.below(6), self.rng.below(3));
                self.pods.insert(name.clone(), Pod { cpu, priority, node: None });
                self.changes.push_back(("pod", name));
            }
        }
    }

    fn delete(&mut self, pod: String) {
        self.pods.remove(&pod);
        self.changes.push_back(("pod", pod));
    }

    fn deliver(&mut self, count: usize) {
        for (kind, name) in self.changes.drain(..count.min(self.changes.len())) {
            match (kind, self.nodes.get(&name), self.pods.get(&name)) {
                ("node", Some(cpu), _) => self.scheduler.put_node(&node(&name, *cpu)),
                ("node", None, _) => self.scheduler.remove_node(&name),
                (_, _, Some(pod)) => self.scheduler.put_pod(&pod.object(&name)),
                (_, _, None) => self.scheduler.remove_pod("d", &name),
            }
        }
    }

    /// Returns how many pods got a node.
    fn schedule(&mut self, now: Instant, limit: usize, failing: f64) -> usize {
        let mut bound = 0;
        for outcome in self.scheduler.schedule(now, limit) {
            self.history.push(format!("{outcome:?}"));
            match outcome {
                Outcome::Assigned(to) => match self.pods.get_mut(&*to.name).filter(|pod| pod.node.is_none()) {
                    Some(pod) if !self.rng.chance(failing) => {
                        pod.node = Some(to.node.to_string());
                        bound += 1;
                        self.changes.push_back(("pod", to.name.to_string()));
                    }
                    _ => self.scheduler.forget(&to, now),
                },
                Outcome::Unschedulable(why) => {
                    why.victims.into_iter().for_each(|victim| self.delete(victim.name.to_string()));
                }
                other => panic!("{other:?}"),
            }
        }
        for (name, cpu) in self.nodes.iter().chain(&self.lost) {
            assert!(self.used(name) <= *cpu, "{name} is overcommitted: {:#?}", self.history);
        }
        bound
    }

    fn used(&self, node: &str) -> u64 {
        self.pods.values().filter(|pod| pod.node.as_deref() == Some(node)).map(|pod| pod.cpu).sum()
    }

    /// Replaces the scheduler with a new one, which reads all objects.
    fn restart(&mut self) {
        self.scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(self.rng.next_u64())));
        let all = self.nodes.keys().map(|name| ("node", name.clone()));
        self.changes = all.chain(self.pods.keys().map(|name| ("pod", name.clone()))).collect();
        self.deliver(usize::MAX);
    }
}

fn history(seed: u64) -> Result<Vec<String>, TestCaseError> {
    let mut world = World::new(seed);
    let mut now = 0;
    for _ in 0..150 {
        now += world.rng.below(5) * SECOND;
        world.change();
        let (seen, limit) = (world.rng.below(4) as usize, world.rng.below(4) as usize);
        world.deliver(seen);
        world.schedule(Instant(now), limit, 0.2);
        if world.rng.chance(0.02) {
            world.restart();
        }
    }
    // Stop making changes, and let the scheduler settle.
    for _ in 0..60 {
        now += 10 * SECOND;
        world.deliver(usize::MAX);
        world.schedule(Instant(now), usize::MAX, 0.0);
    }
    for (name, pod) in world.pods.iter().filter(|(_, pod)| pod.node.is_none()) {
        let fits = world.nodes.iter().find(|(node, cpu)| world.used(node) + pod.cpu <= **cpu);
        prop_assert!(fits.is_none(), "{name} waits although it fits on {fits:?}: {:#?}", world.history);
    }
    prop_assert_eq!(world.schedule(Instant(now + 600 * SECOND), usize::MAX, 0.0), 0, "another run changes something");
    Ok(world.history)
}

#[test]
fn an_assigned_pod_counts_again_on_a_node_that_returns() {
    let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    let pod = |name: &str| Pod { cpu: 5, priority: 0, node: None }.object(name);
    scheduler.put_node(&node("n0", 8));
    scheduler.put_pod(&pod("first"));
    assert!(matches!(&scheduler.schedule(Instant(0), 1)[..], [Outcome::Assigned(_)]));
    // The pod's binding is written, but its node is removed and added again before the scheduler sees the binding.
    scheduler.remove_node("n0");
    scheduler.put_node(&node("n0", 8));
    scheduler.put_pod(&pod("second"));
    assert!(matches!(&scheduler.schedule(Instant(0), 1)[..], [Outcome::Unschedulable(_)]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn no_node_is_overcommitted_whatever_dies(seed: u64) {
        prop_assert_eq!(history(seed)?, history(seed)?, "the same seed, but another history");
    }

    /// `nodes` has the (cpu, priority) of the pods on each node. `cpu` and `priority` describe the pending pod.
    #[test]
    fn nobody_is_evicted_in_vain(
        nodes in prop::collection::vec(prop::collection::vec((1u64..5, 0u64..4), 0..6), 1..5),
        cpu in 1u64..12,
        priority in 0u64..5,
    ) {
        const ROOM: u64 = 10;
        let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
        let mut there: BTreeMap<String, (usize, u64, u64)> = BTreeMap::new();
        for (at, pods) in nodes.iter().enumerate() {
            let name = format!("n{at}");
            scheduler.put_node(&node(&name, ROOM));
            let mut used = 0;
            for (number, (cpu, priority)) in pods.iter().enumerate().filter(|(_, (cpu, _))| { used += cpu; used <= ROOM }) {
                let pod = Pod { cpu: *cpu, priority: *priority, node: Some(name.clone()) };
                scheduler.put_pod(&pod.object(&format!("p{at}-{number}")));
                there.insert(format!("p{at}-{number}"), (at, *cpu, *priority));
            }
        }
        scheduler.put_pod(&Pod { cpu, priority, node: None }.object("new"));
        // The cpu in use on a node, counting only pods whose priority is at least `from`.
        let used = |node: usize, from: u64| -> u64 {
            there.values().filter(|(at, _, priority)| *at == node && *priority >= from).map(|(_, cpu, _)| cpu).sum()
        };
        let outcome = scheduler.schedule(Instant(0), 1).pop();
        let fits = (0..nodes.len()).any(|node| used(node, 0) + cpu <= ROOM);
        let Some(Outcome::Unschedulable(why)) = outcome else {
            prop_assert!(fits, "{outcome:?}");
            return Ok(());
        };
        prop_assert!(!fits);
        if why.victims.is_empty() {
            prop_assert!((0..nodes.len()).all(|node| used(node, priority) + cpu > ROOM), "room could be made");
            return Ok(());
        }
        let victims: Vec<(usize, u64, u64)> = why.victims.iter().map(|victim| there[&*victim.name]).collect();
        let (node, freed) = (victims[0].0, victims.iter().map(|(_, cpu, _)| cpu).sum::<u64>());
        let free = ROOM - used(node, 0) + freed;
        prop_assert!(free >= cpu, "too few are evicted");
        for (at, of_victim, its) in &victims {
            prop_assert!(*at == node && *its < priority && free - of_victim < cpu, "{:?} need not go", why.victims);
        }
        why.victims.iter().for_each(|victim| scheduler.remove_pod("d", &victim.name));
        let placed = scheduler.schedule(Instant(SECOND), 1);
        let expected = format!("n{node}");
        prop_assert!(matches!(&placed[..], [Outcome::Assigned(to)] if *to.node == *expected), "{placed:?}");
    }
}

#[test]
fn pods_that_fit_nowhere_keep_their_back_off_and_delay_no_other_pod() {
    const HOPELESS_COUNT: u64 = 10_000;
    // The waits between attempts are 1, 2, 4 and 8 seconds, and then 10 each.
    const ATTEMPTS_IN_A_MINUTE: u64 = 8;
    let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    (0..1000).for_each(|number| scheduler.put_node(&node(&format!("n{number}"), 8)));
    for number in 0..HOPELESS_COUNT {
        let pod = Pod { cpu: 9 + number % 50, priority: 0, node: None };
        scheduler.put_pod(&pod.object(&format!("hopeless-{number}")));
    }
    scheduler.schedule(Instant(0), usize::MAX);
    let mut failure_count = 0;
    // Each second, add some pods and remove others. This makes the scheduler retry the pods that can never fit.
    for second in 1..=60 {
        for number in 0..100 {
            scheduler.remove_pod("d", &format!("p{}-{number}", second - 1));
            scheduler.put_pod(&Pod { cpu: 1, priority: 0, node: None }.object(&format!("p{second}-{number}")));
        }
        let outcomes = scheduler.schedule(Instant(second * SECOND), usize::MAX);
        let placed_count = outcomes.iter().filter(|outcome| matches!(outcome, Outcome::Assigned(_))).count();
        assert_eq!(placed_count, 100, "in second {second}");
        failure_count += (outcomes.len() - placed_count) as u64;
    }
    assert_eq!(failure_count, ATTEMPTS_IN_A_MINUTE * HOPELESS_COUNT);
}
