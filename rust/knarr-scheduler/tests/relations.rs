//! Goal: InterPodAffinity and PodTopologySpread decide like a simple loop over all pods, after any sequence of changes.
//! Method: random nodes, pods and terms with random changes. After each change the feasible nodes and their scores are
//! computed from the pods alone, as kube-scheduler documents them.

use std::collections::{BTreeMap, BTreeSet};

use knarr_base::SeededRng;
use knarr_scheduler::profile::{PLUGINS, Plugin, Profile};
use knarr_scheduler::{Options, Scheduler};
use knarr_value::{Value, json};
use proptest::prelude::*;

const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";

fn value(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("test JSON").value
}

/// A test node. It may have a zone, and may have a taint that few pods tolerate.
#[derive(Clone, Debug)]
struct Node {
    zone: Option<u8>,
    tainted: bool,
}

/// An affinity term that selects the pods whose label `app` is in `apps`.
#[derive(Clone, Debug)]
struct Term {
    apps: Vec<u8>,
    /// The namespaces to select pods from. None: the pod's own namespace. Some(team): the namespaces of that team.
    team: Option<u8>,
    by_zone: bool,
}

#[derive(Clone, Debug)]
struct Constraint {
    app: u8,
    max_skew: i64,
    by_zone: bool,
    soft: bool,
    domains_min: i64,
    honors_taints: bool,
}

#[derive(Clone, Debug, Default)]
struct Pod {
    namespace: u8,
    app: u8,
    deleting: bool,
    zone: Option<u8>,
    tolerates: bool,
    near: Vec<Term>,
    apart: Vec<Term>,
    prefers: Vec<(i64, Term)>,
    spread: Vec<Constraint>,
}

fn key(by_zone: bool) -> &'static str {
    if by_zone { ZONE } else { HOSTNAME }
}

impl Term {
    fn json(&self) -> String {
        let apps: Vec<String> = self.apps.iter().map(|app| format!(r#""{app}""#)).collect();
        let team = self.team.map(|team| format!(r#","namespaceSelector":{{"matchLabels":{{"team":"{team}"}}}}"#));
        format!(
            r#"{{"topologyKey":"{}","labelSelector":{{"matchExpressions":[{{"key":"app","operator":"In","values":[{}]}}]}}{}}}"#,
            key(self.by_zone),
            apps.join(","),
            team.unwrap_or_default()
        )
    }

    /// Whether this term selects `other`. `own` is the namespace of the term's pod. Namespace n belongs to team n % 2.
    fn selects(&self, own: u8, other: &Pod) -> bool {
        let here = self.team.map_or(own == other.namespace, |team| other.namespace % 2 == team);
        here && self.apps.contains(&other.app)
    }
}

impl Pod {
    fn object(&self, name: &str, node: Option<u8>) -> Value {
        let list = |terms: &[Term]| terms.iter().map(Term::json).collect::<Vec<_>>().join(",");
        let weighted = |sign: i64| {
            let these = self.prefers.iter().filter(|(weight, _)| weight.signum() == sign);
            let one = |(weight, term): &(i64, Term)| {
                format!(r#"{{"weight":{},"podAffinityTerm":{}}}"#, weight.abs(), term.json())
            };
            these.map(one).collect::<Vec<_>>().join(",")
        };
        let spread = self.spread.iter().map(|each| {
            format!(
                r#"{{"maxSkew":{},"topologyKey":"{}","whenUnsatisfiable":"{}","minDomains":{},"nodeTaintsPolicy":"{}",
                    "labelSelector":{{"matchLabels":{{"app":"{}"}}}}}}"#,
                each.max_skew,
                key(each.by_zone),
                if each.soft { "ScheduleAnyway" } else { "DoNotSchedule" },
                each.domains_min,
                if each.honors_taints { "Honor" } else { "Ignore" },
                each.app
            )
        });
        let node = node.map_or(String::new(), |node| format!(r#""nodeName":"n{node}","#));
        let zone = self.zone.map_or(String::new(), |zone| format!(r#""nodeSelector":{{"{ZONE}":"{zone}"}},"#));
        let deleting = if self.deleting { r#","deletionTimestamp":"2024-01-01T00:00:00Z""# } else { "" };
        let tolerates = if self.tolerates { r#""tolerations":[{"operator":"Exists"}],"# } else { "" };
        value(&format!(
            r#"{{"metadata":{{"namespace":"ns{}","name":"{name}","uid":"{name}","labels":{{"app":"{}"}}{deleting}}},
                "spec":{{{node}{zone}{tolerates}"schedulerName":"default-scheduler","containers":[{{"name":"c"}}],
                "affinity":{{"podAffinity":{{"requiredDuringSchedulingIgnoredDuringExecution":[{}],
                "preferredDuringSchedulingIgnoredDuringExecution":[{}]}},
                "podAntiAffinity":{{"requiredDuringSchedulingIgnoredDuringExecution":[{}],
                "preferredDuringSchedulingIgnoredDuringExecution":[{}]}}}},"topologySpreadConstraints":[{}]}}}}"#,
            self.namespace,
            self.app,
            list(&self.near),
            weighted(1),
            list(&self.apart),
            weighted(-1),
            spread.collect::<Vec<_>>().join(",")
        ))
    }
}

type Nodes = BTreeMap<u8, Node>;
/// The pods that have a node.
type Placed = BTreeMap<u8, (u8, Pod)>;

/// The domain of a node: None if it lacks the label.
fn domain(nodes: &Nodes, node: u8, by_zone: bool) -> Option<u8> {
    if by_zone { nodes.get(&node)?.zone } else { nodes.contains_key(&node).then_some(node) }
}

fn admits(node: &Node, pod: &Pod) -> bool {
    pod.zone.is_none_or(|zone| node.zone == Some(zone)) && (!node.tainted || pod.tolerates)
}

/// The pods that a constraint counts in each domain.
fn spread_counts(nodes: &Nodes, placed: &Placed, pod: &Pod, each: &Constraint) -> BTreeMap<u8, i64> {
    let keys: Vec<bool> = pod.spread.iter().filter(|c| c.soft == each.soft).map(|c| c.by_zone).collect();
    let mut counts = BTreeMap::new();
    for (name, node) in nodes {
        let selected = pod.zone.is_none_or(|zone| node.zone == Some(zone));
        let eligible = selected && (!each.honors_taints || !node.tainted || pod.tolerates);
        if eligible && keys.iter().all(|by_zone| domain(nodes, *name, *by_zone).is_some()) {
            let here = placed.values().filter(|(at, other)| {
                at == name && !other.deleting && other.namespace == pod.namespace && other.app == each.app
            });
            let domain = domain(nodes, *name, each.by_zone).expect("has all labels");
            *counts.entry(domain).or_default() += here.count() as i64;
        }
    }
    counts
}

fn fits(nodes: &Nodes, placed: &Placed, pod: &Pod, at: u8) -> bool {
    let same = |node: u8, by_zone: bool| {
        let here = domain(nodes, at, by_zone);
        here.is_some() && domain(nodes, node, by_zone) == here
    };
    let all_near = |other: &Pod| pod.near.iter().all(|term| term.selects(pod.namespace, other));
    let near =
        pod.near.iter().all(|term| placed.values().any(|(node, other)| all_near(other) && same(*node, term.by_zone)));
    let somewhere = placed.values().any(|(node, other)| {
        all_near(other) && pod.near.iter().any(|term| domain(nodes, *node, term.by_zone).is_some())
    });
    let labelled = pod.near.iter().all(|term| domain(nodes, at, term.by_zone).is_some());
    let first = !somewhere && all_near(pod) && labelled;
    let clash = placed.values().any(|(node, other)| {
        let own = pod.apart.iter().any(|term| term.selects(pod.namespace, other) && same(*node, term.by_zone));
        own || other.apart.iter().any(|term| term.selects(other.namespace, pod) && same(*node, term.by_zone))
    });
    let hard_spread = pod.spread.iter().filter(|each| !each.soft).all(|each| {
        let counts = spread_counts(nodes, placed, pod, each);
        let lowest = if (counts.len() as i64) < each.domains_min { 0 } else { *counts.values().min().unwrap_or(&0) };
        domain(nodes, at, each.by_zone).is_some_and(|domain| {
            counts.get(&domain).unwrap_or(&0) + i64::from(each.app == pod.app) - lowest <= each.max_skew
        })
    });
    admits(&nodes[&at], pod) && (near || first) && !clash && hard_spread
}

/// Returns the feasible nodes and their scores. PodTopologySpread has weight 1, and InterPodAffinity weight 1000.
fn plain(nodes: &Nodes, placed: &Placed, pod: &Pod) -> BTreeMap<String, i64> {
    let feasible: Vec<u8> = nodes.keys().copied().filter(|at| fits(nodes, placed, pod, *at)).collect();
    let affinity = |at: u8| {
        let mut sum = 0;
        for (node, other) in placed.values() {
            let mut add = |weight: i64, term: &Term, own: u8, of: &Pod| {
                let here = domain(nodes, at, term.by_zone);
                if here.is_some() && here == domain(nodes, *node, term.by_zone) && term.selects(own, of) {
                    sum += weight;
                }
            };
            pod.prefers.iter().for_each(|(weight, term)| add(*weight, term, pod.namespace, other));
            other.prefers.iter().for_each(|(weight, term)| add(*weight, term, other.namespace, pod));
            other.near.iter().for_each(|term| add(1, term, other.namespace, pod));
        }
        sum
    };
    let sums: Vec<i64> = feasible.iter().map(|at| affinity(*at)).collect();
    let (low, high) = (sums.iter().min().copied().unwrap_or(0), sums.iter().max().copied().unwrap_or(0));
    let soft: Vec<&Constraint> = pod.spread.iter().filter(|each| each.soft).collect();
    let scored = |at: u8| soft.iter().all(|each| domain(nodes, at, each.by_zone).is_some());
    let spread = |at: u8| {
        let mut sum = 0.0;
        for each in &soft {
            let domains: BTreeSet<_> =
                feasible.iter().filter(|at| scored(**at)).map(|at| domain(nodes, *at, each.by_zone)).collect();
            let count = if each.by_zone {
                let counts = spread_counts(nodes, placed, pod, each);
                *counts.get(&domain(nodes, at, true).expect("scored")).unwrap_or(&0)
            } else {
                let here = placed.values().filter(|(node, other)| {
                    *node == at && !other.deleting && other.namespace == pod.namespace && other.app == each.app
                });
                here.count() as i64
            };
            sum += count as f64 * ((domains.len() + 2) as f64).ln() + (each.max_skew - 1) as f64;
        }
        f64::round(sum) as i64
    };
    let spreads: Vec<Option<i64>> = feasible.iter().map(|at| scored(*at).then(|| spread(*at))).collect();
    let (least, most) = (spreads.iter().flatten().min(), spreads.iter().flatten().max());
    let soft_spread = |score: Option<i64>| match (score, least, most) {
        _ if soft.is_empty() => 0,
        (Some(_), _, Some(0)) => 100,
        (Some(score), Some(least), Some(most)) => 100 * (most + least - score) / most,
        _ => 0,
    };
    let near = |sum: i64| if high > low { (100.0 * ((sum - low) as f64 / (high - low) as f64)) as i64 } else { 0 };
    let scores = sums.iter().zip(&spreads).map(|(sum, score)| soft_spread(*score) + 1000 * near(*sum));
    feasible.iter().map(|at| format!("n{at}")).zip(scores).collect()
}

fn term() -> impl Strategy<Value = Term> {
    (prop::collection::btree_set(0..3u8, 1..3), prop::option::weighted(0.3, 0..2u8), any::<bool>())
        .prop_map(|(apps, team, by_zone)| Term { apps: apps.into_iter().collect(), team, by_zone })
}

fn constraint() -> impl Strategy<Value = Constraint> {
    (0..3u8, 1..3i64, any::<bool>(), any::<bool>(), 1..4i64, any::<bool>()).prop_map(
        |(app, max_skew, by_zone, soft, domains_min, honors_taints)| {
            let domains_min = if soft { 1 } else { domains_min };
            Constraint { app, max_skew, by_zone, soft, domains_min, honors_taints }
        },
    )
}

fn pod() -> impl Strategy<Value = Pod> {
    let few = |most: usize| prop_oneof![3 => Just(0..1), 1 => Just(0..most + 1)];
    let terms = move || few(2).prop_flat_map(|size| prop::collection::vec(term(), size));
    let weight = || prop_oneof![1..100i64, -100..0i64];
    (
        (0..3u8, 0..3u8, prop::bool::weighted(0.1), prop::option::weighted(0.1, 0..3u8), prop::bool::weighted(0.3)),
        (terms(), terms(), prop::collection::vec((weight(), term()), 0..2), prop::collection::vec(constraint(), 0..3)),
    )
        .prop_map(|((namespace, app, deleting, zone, tolerates), (near, apart, prefers, mut spread))| {
            // Remove duplicates, because validation rejects two constraints with the same topology and effect.
            spread.sort_by_key(|each| (each.by_zone, each.soft));
            spread.dedup_by_key(|each| (each.by_zone, each.soft));
            Pod { namespace, app, deleting, zone, tolerates, near, apart, prefers, spread }
        })
}

#[derive(Clone, Debug)]
enum Step {
    PutNode(u8, Node),
    RemoveNode(u8),
    PutPod(u8, u8, Pod),
    RemovePod(u8),
}

fn step() -> impl Strategy<Value = Step> {
    let node = (prop::option::weighted(0.9, 0..3u8), prop::bool::weighted(0.2));
    prop_oneof![
        3 => (0..6u8, node).prop_map(|(name, (zone, tainted))| Step::PutNode(name, Node { zone, tainted })),
        1 => (0..6u8).prop_map(Step::RemoveNode),
        8 => (0..12u8, 0..6u8, pod()).prop_map(|(name, node, pod)| Step::PutPod(name, node, pod)),
        2 => (0..12u8).prop_map(Step::RemovePod),
    ]
}

/// Creates a scheduler in which only PodTopologySpread and InterPodAffinity score.
fn scheduler() -> Scheduler {
    let mut profile = Profile::default();
    PLUGINS.iter().for_each(|(plugin, ..)| profile.set_weight(*plugin, 0));
    profile.set_weight(Plugin::PodTopologySpread, 1);
    profile.set_weight(Plugin::InterPodAffinity, 1000);
    let options = Options { profiles: vec![profile] };
    let mut made = Scheduler::new(options, Box::new(SeededRng::new(1)));
    for namespace in 0..3 {
        let object = value(&format!(r#"{{"metadata":{{"labels":{{"team":"{}"}}}}}}"#, namespace % 2));
        made.put_namespace(&format!("ns{namespace}"), Some(&object));
    }
    made
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1500, ..ProptestConfig::default() })]

    #[test]
    fn tallies_agree_with_a_plain_loop(steps in prop::collection::vec(step(), 1..40), probes in prop::collection::vec(pod(), 1..4)) {
        let mut scheduler = scheduler();
        let (mut nodes, mut placed, mut names) = (Nodes::new(), Placed::new(), BTreeMap::new());
        for step in steps {
            match step {
                Step::PutNode(name, node) => {
                    let zone = node.zone.map_or(String::new(), |zone| format!(r#","{ZONE}":"{zone}""#));
                    let taint = if node.tainted { r#"{"key":"t","effect":"NoSchedule"}"# } else { "" };
                    scheduler.put_node(&value(&format!(
                        r#"{{"metadata":{{"name":"n{name}","labels":{{"{HOSTNAME}":"n{name}"{zone}}}}},"spec":{{"taints":[{taint}]}},
                            "status":{{"allocatable":{{"cpu":"99","memory":"99Gi","pods":"99"}}}}}}"#
                    )));
                    nodes.insert(name, node);
                }
                Step::RemoveNode(name) => {
                    scheduler.remove_node(&format!("n{name}"));
                    nodes.remove(&name);
                }
                Step::PutPod(name, node, pod) => {
                    if let Some(namespace) = names.insert(name, pod.namespace).filter(|old| *old != pod.namespace) {
                        scheduler.remove_pod(&format!("ns{namespace}"), &format!("p{name}"));
                    }
                    scheduler.put_pod(&pod.object(&format!("p{name}"), Some(node)));
                    placed.insert(name, (node, pod));
                }
                Step::RemovePod(name) => {
                    if let Some((_, pod)) = placed.remove(&name) {
                        scheduler.remove_pod(&format!("ns{}", pod.namespace), &format!("p{name}"));
                    }
                }
            }
            let there: Placed = placed.iter().filter(|(_, (node, _))| nodes.contains_key(node)).map(|(k, v)| (*k, v.clone())).collect();
            for probe in &probes {
                let found = scheduler.feasible_and_scores(&probe.object("probe", None)).into_iter();
                let found: BTreeMap<String, i64> = found.map(|(name, score)| (name.to_string(), score)).collect();
                prop_assert_eq!(found, plain(&nodes, &there, probe), "{:?} {:?} {:?}", probe, nodes, there);
            }
        }
    }
}

#[test]
fn pods_are_spread_as_their_owner_and_services_say_now() {
    let mut scheduler = Scheduler::new(Options::default(), Box::new(SeededRng::new(1)));
    for name in ["n0", "n1"] {
        scheduler.put_node(&value(&format!(
            r#"{{"metadata":{{"name":"{name}","labels":{{"{HOSTNAME}":"{name}"}}}},"status":{{"allocatable":{{"cpu":"99","pods":"99"}}}}}}"#
        )));
    }
    let pod = |name: &str, node: &str| {
        let owner = r#"{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"r","controller":true}"#;
        value(&format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"ns","labels":{{"app":"a"}},"ownerReferences":[{owner}]}},
                "spec":{{"schedulerName":"default-scheduler",{node}"containers":[{{"name":"c"}}]}}}}"#
        ))
    };
    scheduler.put_pod(&pod("there", r#""nodeName":"n0","#));
    // How much higher the empty node n1 scores than n0, which already has a matching pod.
    let gain = |scheduler: &mut Scheduler| {
        let scores: BTreeMap<_, i64> = scheduler.feasible_and_scores(&pod("new", "")).into_iter().collect();
        scores["n1"] - scores["n0"]
    };
    let alike = gain(&mut scheduler);
    let of_set = value(r#"{"spec":{"selector":{"matchLabels":{"app":"a"}}}}"#);
    let of_service = value(r#"{"spec":{"selector":{"app":"a"}}}"#);
    for (kind, name, object, spread) in [
        ("ReplicaSet", "other", &of_set, false),
        ("ReplicaSet", "r", &of_set, true),
        ("Service", "s", &of_service, true),
    ] {
        scheduler.put_owner(kind, "ns", name, Some(object));
        assert_eq!(gain(&mut scheduler) > alike, spread, "{kind} {name}");
        scheduler.put_owner(kind, "ns", name, None);
        assert_eq!(gain(&mut scheduler), alike, "{kind} {name} is gone");
    }
}
