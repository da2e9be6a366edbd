//! Goal: pods of a group get nodes together or not at all, and two groups never block each other. Method: groups
//! compete for the same nodes, with their pods arriving in every possible order. Also, a seeded simulation starts with
//! partly placed groups, makes bindings fail and kills schedulers.

use std::collections::BTreeMap;

use knarr_base::{Instant, Rng, SeededRng};
use knarr_scheduler::{Options, Outcome, Scheduler};
use knarr_value::{Value, json};
use proptest::prelude::*;

const SECOND: u64 = 1_000_000_000;
const LATER: Instant = Instant(60 * SECOND);

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("JSON").value
}

/// Creates a scheduler whose nodes have room for one pod each.
fn cluster(nodes: usize) -> Scheduler {
    let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    for node in 0..nodes {
        let room = r#"{"cpu":"1","memory":"8Gi","pods":"110"}"#;
        scheduler
            .put_node(&value(&format!(r#"{{"metadata":{{"name":"n{node}"}},"status":{{"allocatable":{room}}}}}"#)));
    }
    scheduler
}

fn pod(group: &str, number: usize, min: &str) -> Value {
    value(&format!(
        r#"{{"metadata":{{"namespace":"d","name":"{group}{number}","uid":"{group}{number}",
            "labels":{{"scheduling.x-k8s.io/pod-group":"{group}"}},
            "annotations":{{"scheduling.x-k8s.io/min-available":"{min}"}}}},
            "spec":{{"schedulerName":"default-scheduler",
            "containers":[{{"name":"c","image":"i","resources":{{"requests":{{"cpu":"1"}}}}}}]}}}}"#
    ))
}

/// Schedules all ready pods. Returns the names of the placed pods, and the message for each unschedulable pod.
fn run(scheduler: &mut Scheduler, now: Instant) -> (Vec<String>, BTreeMap<String, String>) {
    let (mut placed, mut refused) = (Vec::new(), BTreeMap::new());
    loop {
        let outcomes = scheduler.schedule(now, 1);
        if outcomes.is_empty() {
            placed.sort();
            return (placed, refused);
        }
        for outcome in outcomes {
            match outcome {
                Outcome::Assigned(assignment) => placed.push(assignment.name.to_string()),
                Outcome::Unschedulable(why) => drop(refused.insert(why.name.to_string(), why.message)),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn a_gang_waits_for_its_members_and_for_enough_nodes() {
    let mut scheduler = cluster(2);
    scheduler.put_pod(&pod("a", 0, "3"));
    scheduler.put_pod(&pod("a", 1, "3"));
    let (placed, refused) = run(&mut scheduler, Instant(0));
    assert!(placed.is_empty());
    assert_eq!(refused["a0"], "pod group a: 2 of 3 pods exist");

    scheduler.put_pod(&pod("a", 2, "3"));
    let (placed, refused) = run(&mut scheduler, Instant(0));
    assert!(placed.is_empty());
    assert_eq!(refused["a2"], "pod group a: nodes for 2 of 3 pods: 0/2 nodes are available: 2 Insufficient cpu.");

    // Other groups may use the nodes while group a waits.
    scheduler.put_pod(&pod("b", 0, "1"));
    assert_eq!(run(&mut scheduler, Instant(0)).0, ["b0"]);
    scheduler.remove_pod("d", "b0");
    let room = r#"{"cpu":"1","memory":"8Gi","pods":"110"}"#;
    scheduler.put_node(&value(&format!(r#"{{"metadata":{{"name":"new"}},"status":{{"allocatable":{room}}}}}"#)));
    assert_eq!(run(&mut scheduler, LATER).0, ["a0", "a1", "a2"]);
}

#[test]
fn a_gang_without_a_size_is_refused() {
    let mut scheduler = cluster(2);
    scheduler.put_pod(&pod("a", 0, "many"));
    let (placed, refused) = run(&mut scheduler, Instant(0));
    assert!(placed.is_empty());
    assert!(refused["a0"].ends_with("min-available must be a positive number"), "{refused:?}");
}

proptest! {
    #[test]
    fn gangs_never_hold_a_part_of_their_nodes(nodes in 1usize..6, arrivals in prop::collection::vec(0usize..3, 1..12)) {
        let sizes = [2, 3, 4];
        let mut scheduler = cluster(nodes);
        let (mut arrived, mut running) = ([0; 3], [0; 3]);
        for (step, group) in arrivals.into_iter().enumerate() {
            let name = ["a", "b", "c"][group];
            scheduler.put_pod(&pod(name, arrived[group], &sizes[group].to_string()));
            arrived[group] += 1;
            for placed in run(&mut scheduler, Instant(10 * SECOND * step as u64)).0 {
                running[usize::from(placed.as_bytes()[0] - b'a')] += 1;
            }
            for (running, size) in running.iter().zip(sizes) {
                prop_assert!(*running == 0 || *running >= size, "{running} of {size}");
            }
            let free = nodes - running.iter().sum::<usize>();
            for group in 0..3 {
                let wanted = if running[group] == 0 { sizes[group] } else { 1 };
                prop_assert!(arrived[group] - running[group] < wanted || free < wanted, "a gang that fits waits");
            }
        }
    }
}

const SIZES: [usize; 3] = [2, 3, 4];

/// An API server and the controllers of three groups. The controllers replace evicted pods. Each node fits one pod.
struct World {
    scheduler: Scheduler,
    nodes: usize,
    /// The node of each pod, and how often the pod was replaced.
    pods: BTreeMap<(usize, usize), (Option<String>, usize)>,
    rng: SeededRng,
}

impl World {
    /// Creates a world in which some pods already have nodes, as if a scheduler had died while binding their group.
    fn new(seed: u64) -> World {
        let mut rng = SeededRng::new(seed);
        let nodes = 4 + rng.below(4) as usize;
        let (mut free, mut pods) = ((0..nodes).map(|node| format!("n{node}")).collect::<Vec<_>>(), BTreeMap::new());
        for (group, size) in SIZES.into_iter().enumerate() {
            for number in 0..size {
                let node = if rng.chance(0.6) { free.pop() } else { None };
                pods.insert((group, number), (node, 0));
            }
        }
        let mut world = World { scheduler: cluster(nodes), nodes, pods, rng };
        world.restart();
        world
    }

    /// Replaces the scheduler with a new scheduler, which starts from the API objects alone.
    fn restart(&mut self) {
        self.scheduler = cluster(self.nodes);
        let all: Vec<(usize, usize)> = self.pods.keys().copied().collect();
        all.into_iter().for_each(|pod| self.tell(pod));
    }

    fn tell(&mut self, (group, number): (usize, usize)) {
        let mut object = pod(["a", "b", "c"][group], number, &SIZES[group].to_string());
        let (node, replaced) = &self.pods[&(group, number)];
        object.set_path(&["metadata", "uid"], format!("{group}-{number}-{replaced}").as_str());
        if let Some(node) = node {
            object.set_path(&["spec", "nodeName"], node.as_str());
        }
        self.scheduler.put_pod(&object);
    }

    fn step(&mut self, now: Instant, failing: f64) {
        for outcome in self.scheduler.schedule(now, 256) {
            match outcome {
                Outcome::Assigned(to) => {
                    let pod = named(&to.name);
                    assert!(
                        self.pods.values().all(|(node, _)| node.as_deref() != Some(&to.node)),
                        "two pods on a node"
                    );
                    if self.rng.chance(failing) {
                        self.scheduler.forget(&to, now);
                    } else {
                        self.pods.get_mut(&pod).expect("a known pod").0 = Some(to.node.to_string());
                        self.tell(pod);
                    }
                }
                Outcome::Released(release) => {
                    for victim in release.pods {
                        self.scheduler.remove_pod("d", &victim.name);
                        let pod = named(&victim.name);
                        self.pods.entry(pod).and_modify(|(node, replaced)| (*node, *replaced) = (None, *replaced + 1));
                        self.tell(pod);
                    }
                }
                Outcome::Unschedulable(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    fn running(&self, of: usize) -> usize {
        self.pods.iter().filter(|((group, _), (node, _))| *group == of && node.is_some()).count()
    }
}

/// Parses a pod's name into its group and index: `b2` is the third pod of the second group.
fn named(name: &str) -> (usize, usize) {
    (usize::from(name.as_bytes()[0] - b'a'), name[1..].parse().expect("a number"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn no_gang_stays_half_placed(seed: u64) {
        let mut world = World::new(seed);
        for step in 0..400 {
            let faults = step < 60;
            if faults && world.rng.chance(0.05) {
                world.restart();
            }
            world.step(Instant(step * 10 * SECOND), if faults { 0.3 } else { 0.0 });
        }
        let running: Vec<usize> = (0..SIZES.len()).map(|group| world.running(group)).collect();
        let free = world.nodes - running.iter().sum::<usize>();
        for (running, size) in running.iter().zip(SIZES) {
            prop_assert!(*running == size || *running == 0 && free < size, "{running:?} of {SIZES:?}, {free} free");
        }
    }
}

#[test]
fn a_replacement_needs_no_others_in_place_of_those_that_succeeded() {
    let of = |number: usize, job: &str, node: &str, phase: &str| {
        let mut object = pod("a", number, "3");
        let owner = format!(r#"[{{"apiVersion":"batch/v1","kind":"Job","name":"a","uid":"{job}","controller":true}}]"#);
        object.set_path(&["metadata", "ownerReferences"], value(&owner));
        object.set_path(&["spec", "nodeName"], node);
        object.set_path(&["status", "phase"], phase);
        object
    };
    let mut scheduler = cluster(3);
    scheduler.put_pod(&of(0, "first", "n0", "Succeeded"));
    scheduler.put_pod(&of(1, "first", "n1", "Running"));
    scheduler.put_pod(&of(2, "first", "n2", "Failed"));
    assert!(run(&mut scheduler, Instant(0)).0.is_empty());
    scheduler.put_pod(&of(3, "first", "", "Pending"));
    assert_eq!(run(&mut scheduler, Instant(0)).0, ["a3"]);

    // The last unfinished pod fails, and its replacement is scheduled too.
    scheduler.put_pod(&of(1, "first", "n1", "Succeeded"));
    scheduler.put_pod(&of(3, "first", "n0", "Failed"));
    scheduler.put_pod(&of(4, "first", "", "Pending"));
    assert_eq!(run(&mut scheduler, Instant(0)).0, ["a4"]);

    // The next run of a CronJob is a new Job, so the succeeded pods of the first Job do not count for it.
    scheduler.put_pod(&of(4, "first", "n0", "Succeeded"));
    scheduler.put_pod(&of(5, "second", "", "Pending"));
    let (placed, refused) = run(&mut scheduler, Instant(0));
    assert!(placed.is_empty());
    assert_eq!(refused["a5"], "pod group a: 1 of 3 pods exist");
}

/// A pod's state: its group, its Job (0 for none), whether it has a node, its phase, and whether it is being deleted.
type State = (usize, usize, bool, &'static str, bool);

fn member((group, job, bound, phase, deleting): State, number: usize) -> Value {
    let mut object = pod(["a", "b"][group], 0, "100");
    object.set_path(&["metadata", "name"], format!("p{number}").as_str());
    if job > 0 {
        let owner = format!(r#"[{{"kind":"Job","name":"j","uid":"{job}","controller":true}}]"#);
        object.set_path(&["metadata", "ownerReferences"], value(&owner));
    }
    if bound {
        object.set_path(&["spec", "nodeName"], "n0");
    }
    if deleting {
        object.set_path(&["metadata", "deletionTimestamp"], "2026-01-01T00:00:00Z");
    }
    object.set_path(&["status", "phase"], phase);
    object
}

proptest! {
    #[test]
    fn members_are_counted_as_a_plain_loop_does(
        changes in prop::collection::vec(
            (0usize..6, prop::option::weighted(0.8, (
                0usize..2,
                0usize..3,
                any::<bool>(),
                prop::sample::select(vec!["Pending", "Running", "Succeeded", "Failed"]),
                prop::bool::weighted(0.2),
            ))),
            1..40,
        ),
        job in 0usize..3,
    ) {
        let (mut scheduler, mut pods) = (cluster(1), BTreeMap::new());
        for (number, change) in changes {
            match change {
                Some(state) => {
                    scheduler.put_pod(&member(state, number));
                    pods.insert(number, state);
                }
                None => {
                    scheduler.remove_pod("d", &format!("p{number}"));
                    pods.remove(&number);
                }
            }
        }
        pods.insert(9, (0, job, false, "Pending", false));
        scheduler.put_pod(&member(pods[&9], 9));

        let of_group: Vec<State> = pods.into_values().filter(|&(group, .., deleting)| group == 0 && !deleting).collect();
        let lives = |state: &&State| !matches!(state.3, "Succeeded" | "Failed");
        let counts = |state: &&State| {
            lives(state) || state.3 == "Succeeded" && state.1 > 0 && of_group.iter().filter(lives).any(|each| each.1 == state.1)
        };
        let count = of_group.iter().filter(counts).count();
        let (_, refused) = run(&mut scheduler, Instant(0));
        prop_assert_eq!(&refused["p9"], &format!("pod group a: {count} of 100 pods exist"));
    }
}

#[test]
fn a_gang_that_stays_incomplete_gives_back_its_nodes_in_time() {
    let mut scheduler = cluster(1);
    let mut first = pod("a", 0, "2");
    first.set_path(&["spec", "nodeName"], "n0");
    let mut second = pod("a", 1, "2");
    for object in [&mut first, &mut second] {
        object.set_path(&["metadata", "annotations", "scheduling.x-k8s.io/schedule-timeout-seconds"], "60");
        scheduler.put_pod(object);
    }
    assert_eq!(run(&mut scheduler, Instant(0)).1.len(), 1);
    scheduler.put_pod(&first); // an update that does not affect scheduling, such as a new status
    assert_eq!(scheduler.schedule(Instant(59 * SECOND), 10), []);
    assert_eq!(scheduler.wakes_at(), Some(LATER));
    let released = scheduler.schedule(LATER, 10);
    let [Outcome::Released(release)] = &released[..] else { panic!("{released:?}") };
    assert_eq!(release.pods.iter().map(|pod| pod.name.as_str()).collect::<Vec<_>>(), ["a0"]);
    let why = "pod group a: 1 of 2 pods were bound within 60 s, so the group gives back its nodes";
    assert_eq!(release.message, why);
}

#[test]
fn a_member_whose_binding_failed_keeps_its_place() {
    let mut scheduler = cluster(2);
    scheduler.put_pod(&pod("a", 0, "2"));
    scheduler.put_pod(&pod("a", 1, "2"));
    let assigned = scheduler.schedule(Instant(0), 10);
    let [Outcome::Assigned(bound), Outcome::Assigned(failed)] = &assigned[..] else { panic!("{assigned:?}") };
    let mut object = pod("a", usize::from(bound.name == "a1"), "2");
    object.set_path(&["spec", "nodeName"], bound.node.as_str());
    scheduler.put_pod(&object);
    scheduler.forget(failed, Instant(0));
    scheduler.put_pod(&pod("thief", 0, "1"));
    assert!(run(&mut scheduler, Instant(0)).0.is_empty());
    assert_eq!(run(&mut scheduler, Instant(SECOND)).0, [failed.name.to_string()]);
}

#[test]
fn a_gang_is_bound_when_all_of_its_volumes_are() {
    let mut scheduler = cluster(2);
    let class = r#"{"provisioner":"x/y","volumeBindingMode":"WaitForFirstConsumer"}"#;
    scheduler.change_volumes(|known| known.put_class("c", Some(&value(class))));
    let claim = |scheduler: &mut Scheduler, volume: &str| {
        let phase = if volume.is_empty() { "Pending" } else { "Bound" };
        let object = format!(
            r#"{{"spec":{{"storageClassName":"c","volumeName":"{volume}","resources":{{"requests":{{"storage":"1Gi"}}}}}},
                "status":{{"phase":"{phase}"}}}}"#
        );
        scheduler.change_volumes(|known| known.put_claim("d", "claim", Some(&value(&object))));
    };
    claim(&mut scheduler, "");
    let mut first = pod("a", 0, "2");
    first.set_path(&["spec", "volumes"], value(r#"[{"name":"v","persistentVolumeClaim":{"claimName":"claim"}}]"#));
    scheduler.put_pod(&first);
    scheduler.put_pod(&pod("a", 1, "2"));
    let chosen = |outcomes: &[Outcome]| outcomes.iter().filter(|each| matches!(each, Outcome::Chosen(_))).count();
    assert_eq!(chosen(&scheduler.schedule(Instant(0), 10)), 2, "the one without a claim waits, too");

    // The claim is never bound, so the gang times out and releases its nodes.
    let late = Instant(300 * SECOND);
    let released = scheduler.schedule(late, 10);
    assert!(
        released.iter().all(|each| matches!(each, Outcome::Unschedulable(_))) && released.len() == 2,
        "{released:?}"
    );
    scheduler.put_pod(&pod("b", 0, "1"));
    assert_eq!(run(&mut scheduler, late).0, ["b0"]);
    scheduler.remove_pod("d", "b0");

    assert_eq!(chosen(&scheduler.schedule(Instant(400 * SECOND), 10)), 2);
    let object = r#"{"spec":{"storageClassName":"c","capacity":{"storage":"1Gi"}},"status":{"phase":"Bound"}}"#;
    scheduler.change_volumes(|known| known.put_volume("v", Some(&value(object))));
    claim(&mut scheduler, "v");
    assert_eq!(run(&mut scheduler, Instant(401 * SECOND)).0, ["a0", "a1"]);
}
