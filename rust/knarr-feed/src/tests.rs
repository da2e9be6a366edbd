//! Goal: a replica holds exactly what the masters' tables held at its revision, wherever its ticks came from, and any
//! drift is noticed and repaired. Method: seeded histories, masters that end their ticks at different revisions, and a
//! node that moves between them, even in the middle of a tick.

use std::collections::BTreeMap;

use knarr_base::{Rng, SeededRng};
use knarr_value::{Value, json, value};

use crate::object::{Name, Object};
use crate::shares::Limits;
use crate::{Cursor, DigestKey, Frame, Kind, Log, Replica, Row, Step, Table};

const KIND: Kind = Kind::EndpointSlices;
/// Small enough that the random slices exceed each of them.
const LIMITS: Limits = Limits { share_min: 150, share_max: 400, total: 700 };
const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";

type Objects = BTreeMap<Name, Object>;

fn endpoint(address: &str, node: &str, is_ready: bool) -> Value {
    value!({
        "addresses": [address], "conditions": {"ready": is_ready, "serving": is_ready, "terminating": false},
        "nodeName": node, "targetRef": {"kind": "Pod", "name": "web-6d4b75cb6d-x7k2p"},
    })
}

fn slice(uid: u64, time: &str, endpoints: Vec<Value>) -> Value {
    value!({
        "metadata": {"uid": (uid.to_string()), "annotations": {TRIGGER_TIME: time}},
        "addressType": "IPv4", "endpoints": endpoints,
    })
}

/// Random changes; the one at index 0 has the revision 2. Few values are possible, so much changes back.
fn history(rng: &mut SeededRng, length: u64) -> Vec<Row> {
    let mut created = BTreeMap::new();
    let change = |revision| {
        let (namespace, name) = (format!("n{}", rng.below(3)), format!("s{}", rng.below(5)));
        let key = (namespace.clone(), name.clone());
        if rng.chance(0.15) {
            created.remove(&key);
            return Row::new(KIND, &namespace, &name, 0, None);
        }
        let created = *created.entry(key).or_insert(revision);
        let endpoints = (0..rng.below(6)).map(|_| endpoint(&format!("10.0.0.{}", rng.below(4)), "a", rng.chance(0.5)));
        let endpoints = endpoints.collect();
        let time = format!("2027-01-01T00:00:0{}Z", rng.below(2));
        Row::new(KIND, &namespace, &name, created, Some(&slice(created, &time, endpoints)))
    };
    (2..length + 2).map(change).collect()
}

/// A table that is loaded with the objects at a revision, in an order other than that of their changes.
fn load(history: &[Row], revision: u64, key: DigestKey) -> Table {
    let latest: BTreeMap<_, _> = history[..revision as usize - 1].iter().map(|row| (&row.name, row)).collect();
    let mut table = Table::with_limits(key, Some(LIMITS));
    latest.into_values().for_each(|row| table.load(row.clone()));
    table
}

struct Master {
    table: Table,
    log: Log,
}

impl Master {
    fn start(history: &[Row], revision: u64, rng: &mut SeededRng) -> Self {
        let table = load(history, revision, DigestKey([rng.next_u64(), rng.next_u64()]));
        let mut log = Log::new(&table, revision);
        log.ticks_max = 2 + rng.below(20) as usize;
        Self { table, log }
    }

    fn tick(&mut self, history: &[Row], changes: u64) {
        let (from, to) = (self.log.revision(), (self.log.revision() + changes).min(history.len() as u64 + 1));
        history[from as usize - 1..to as usize - 1].iter().for_each(|row| self.table.apply(row.clone()));
        if self.table.has_changes() {
            self.log.push(self.table.end_tick(to));
        }
        self.log.advance(to);
    }
}

struct Node {
    replica: Replica,
    revision: u64,
    cursor: Cursor,
    /// What the replica's reader has got.
    read: Objects,
    drifts: u32,
}

impl Node {
    fn new() -> Self {
        Self { replica: Replica::new(KIND), revision: 0, cursor: Cursor::new(0), read: Objects::new(), drifts: 0 }
    }

    /// Takes one message. Returns its bytes on the stream, or None if the node is up to date.
    fn receive(&mut self, master: &mut Master) -> Option<usize> {
        let (revision, message) = match self.cursor.next(&master.log, master.log.revision()) {
            Step::Send { revision, message } => (revision, message),
            Step::NeedsSnapshot => {
                master.log.set_snapshot(master.table.snapshot(master.log.revision()));
                return Some(0);
            }
            Step::Idle(revision) => {
                self.revision = revision;
                return None;
            }
        };
        match self.replica.apply(revision, &message) {
            Ok(()) if revision > 0 => self.revision = revision,
            Ok(()) => {}
            Err(_) => (self.revision, self.cursor, self.drifts) = (0, Cursor::new(0), self.drifts + 1),
        }
        let mut frame = Vec::new();
        Frame::Message { id: 1 << 14, revision, data: message }.write(&mut frame);
        Some(frame.len())
    }

    fn catch_up(&mut self, master: &mut Master) -> usize {
        std::iter::from_fn(|| self.receive(master)).sum()
    }

    fn read(&mut self, bytes_max: usize) -> bool {
        let Some(changes) = self.replica.take_changes(bytes_max) else { return false };
        for (name, object) in changes.objects {
            match object {
                Some(object) => self.read.insert(name, object),
                None => self.read.remove(&name),
            };
        }
        true
    }
}

/// Runs one history. With `drifts`, the node sometimes skips changes, as a faulty master would make it.
fn run(seed: u64, drifts: bool) -> Node {
    let rng = &mut SeededRng::new(seed);
    let history = history(rng, 150);
    let end = history.len() as u64 + 1;
    let expected = |revision| load(&history, revision, DigestKey::default()).objects;
    let mut masters = [(); 3].map(|()| Master::start(&history, 1, rng));
    let (mut node, mut chosen) = (Node::new(), 0);
    while masters.iter().any(|master| master.log.revision() < end) {
        let other = rng.below(3) as usize;
        match rng.below(40) {
            0..12 => masters[other].tick(&history, rng.below(12)),
            12..15 => (chosen, node.cursor) = (other, Cursor::new(node.revision)),
            15 if other != chosen => masters[other] = Master::start(&history, masters[other].log.revision(), rng),
            16 if drifts && node.revision > 0 => {
                node.revision = (node.revision + 1 + rng.below(10)).min(end);
                node.cursor = Cursor::new(node.revision);
            }
            17..22 => _ = node.read(rng.below(200) as usize + 1),
            _ => {
                let before = node.replica.objects.clone();
                node.receive(&mut masters[chosen]);
                // Even after drift, the replica changes only into a state that the cluster has had.
                if node.revision > 0 && (!drifts || node.replica.objects != before) {
                    assert!(node.replica.objects == expected(node.revision), "seed {seed}, at {}", node.revision);
                }
            }
        }
    }
    node.catch_up(&mut masters[chosen]);
    while node.read(100) {}
    assert!(node.revision == end && node.read == expected(end), "seed {seed}");
    assert!(masters.iter().all(|master| master.table.objects == node.read), "seed {seed}");
    node
}

#[test]
fn a_node_that_moves_between_masters_never_drifts() {
    let nodes: Vec<Node> = (0..40).map(|seed| run(seed, false)).collect();
    assert!(nodes.iter().all(|node| node.drifts == 0));
    let has_placeholder = |node: &Node| node.read.values().any(|object| object.parts().count() == 1);
    assert!(nodes.iter().any(has_placeholder) && nodes.iter().any(|node| node.replica.snapshots() > 1));
}

#[test]
fn drift_is_noticed_and_repaired() {
    assert!((100..130).map(|seed| run(seed, true).drifts).sum::<u32>() > 10);
}

#[test]
fn no_namespace_exceeds_its_share_or_takes_the_minimum_of_another() {
    for seed in 0..50 {
        let history = history(&mut SeededRng::new(seed), 40);
        let whole: BTreeMap<_, _> = history.iter().map(|row| (row.name.clone(), row.object.clone())).collect();
        let shown = load(&history, 41, DigestKey::default()).objects;
        let bytes = |namespace: &str, only_shown: bool| -> usize {
            let objects = whole.iter().filter_map(|(name, object)| Some((name, object.as_ref()?)));
            let counted = objects
                .filter(|(name, object)| name.starts_with(namespace) && (!only_shown || shown[*name] == **object));
            counted.map(|(name, object)| name.len() + object.as_bytes().len()).sum()
        };
        let (large, small): (Vec<_>, Vec<_>) =
            ["n0", "n1", "n2"].into_iter().partition(|name| bytes(name, false) > LIMITS.share_min);
        assert!(small.iter().all(|name| bytes(name, true) == bytes(name, false)), "seed {seed}");
        assert!(large.iter().all(|name| bytes(name, true) <= LIMITS.share_max), "seed {seed}");
        assert!(large.iter().map(|name| bytes(name, true)).sum::<usize>() <= LIMITS.total, "seed {seed}");
    }
}

/// A master whose table has these rows at a revision of a cluster that has run for years.
fn master_with(kind: Kind, rows: impl Iterator<Item = Row>) -> Master {
    let mut table = Table::new(kind, DigestKey([1, 2]));
    rows.for_each(|row| table.load(row));
    Master { log: Log::new(&table, 30_000_000_000), table }
}

#[test]
fn the_change_of_one_endpoint_costs_a_node_at_most_200_bytes() {
    /// The headers of an HTTP/2 frame and of a TLS 1.3 record.
    const TRANSPORT_BYTES: usize = 9 + 22;
    for prefix in ["10.244.113.", "fd00:10:244:71a::"] {
        let row = |time: &str, addresses: std::ops::Range<usize>, unready: usize| {
            let node = "ip-10-128-113-245.eu-central-1.compute.internal";
            let endpoints = addresses.map(|at| endpoint(&format!("{prefix}{at}"), node, at != unready));
            let slice = slice(1, time, endpoints.collect());
            Row::new(KIND, "payments-production-eu", "checkout-frontend-canary-x7k2p", 7, Some(&slice))
        };
        let mut master = master_with(KIND, [row("2027-01-10T11:22:21Z", 100..200, 0)].into_iter());
        let mut node = Node::new();
        node.catch_up(&mut master);
        // An endpoint becomes unready, is removed, and a new one is added.
        for (second, addresses, unready) in [(2, 100..200, 100), (3, 101..200, 0), (4, 101..201, 0)] {
            let changed = row(&format!("2027-01-10T11:22:2{second}.123456789Z"), addresses, unready);
            master.table.apply(changed);
            master.log.push(master.table.end_tick(master.log.revision() + 1));
            let bytes = node.catch_up(&mut master) + TRANSPORT_BYTES;
            assert!((100..=200).contains(&bytes) && node.replica.objects == master.table.objects, "{bytes} bytes");
        }
    }
}

fn node_row(rng: &mut SeededRng, number: usize) -> Row {
    let (high, low) = (number / 256, number % 256);
    let uid = format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64());
    let (name, range) = (format!("worker-{number}"), format!("10.{high}.{low}.0/24"));
    let link = r#"{"subnet": "172.16.0.0/16", "mtu": 1500, "tunnel": false, "probes": true}"#;
    let node = value!({
        "metadata": {"uid": uid, "annotations": {"knarrPodLink": link, "other": "x"}},
        "spec": {"podCIDR": (&range), "podCIDRs": [(&range)]},
        "status": {"addresses": [
            {"type": "InternalIP", "address": (format!("172.16.{high}.{low}"))}, {"type": "Hostname", "address": (&name)},
        ]},
    });
    Row::new(Kind::Nodes, "", &name, 1, Some(&node))
}

#[test]
fn a_snapshot_takes_60_bytes_a_node_and_counts_only_when_it_is_complete() {
    let rng = &mut SeededRng::new(1);
    let mut master = master_with(Kind::Nodes, (0..2_000).map(|number| node_row(rng, number)));
    let snapshot = master.table.snapshot(master.log.revision());
    assert!(snapshot.messages.len() > 1 && snapshot.bytes() <= 60 * 2_000, "{} bytes", snapshot.bytes());
    master.log.set_snapshot(snapshot);
    let mut node = Node::new();
    (0..2).for_each(|_| _ = node.receive(&mut master));
    assert!(node.replica.objects.is_empty() && node.revision == 0 && !node.replica.has_changes());
    node.cursor = Cursor::new(0); // the stream breaks after the first block
    node.catch_up(&mut master);
    assert!(node.replica.objects == master.table.objects && node.drifts == 0);
}

#[test]
fn a_reader_gets_pages_and_then_events_with_deletions_last() {
    let row = |name: &str, whole: Option<&Value>| Row::new(KIND, "shop", name, 1, whole);
    let mut odd = endpoint("010.0.0.1", "", true);
    odd.set_path(&["hints"], value!({"forZones": [{"name": "z"}]}));
    odd.set_path(&["hostname"], "db-0");
    let whole =
        slice(7, "2027-01-10T12:22:22.5+01:00", vec![odd, endpoint("::1", "a", false), endpoint("::1", "b", true)]);
    let mut master = master_with(KIND, ["a", "b"].into_iter().map(|name| row(name, Some(&whole))));
    let mut node = Node::new();
    node.catch_up(&mut master);
    let take = |node: &mut Node, bytes_max| node.replica.take_changes(bytes_max).unwrap().to_json().unwrap();
    let pages = [(); 2].map(|()| json::from_slice(&take(&mut node, 1)).unwrap());
    assert_eq!(pages.each_ref().map(|page| page.str_at(&["metadata", "continue"])), ["more", ""]);
    let conditions = |ready: bool| value!({"ready": ready, "serving": ready, "terminating": false});
    let expected = value!({
        "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1",
        "metadata": {"name": "a", "namespace": "shop", "uid": "7", "resourceVersion": "30000000000",
            "annotations": {TRIGGER_TIME: "2027-01-10T11:22:22.500000Z"}},
        "addressType": "IPv4",
        "endpoints": [
            {"addresses": ["010.0.0.1"], "conditions": (conditions(true)), "hostname": "db-0",
                "hints": {"forZones": [{"name": "z"}], "forNodes": []}},
            {"addresses": ["::1"], "conditions": (conditions(false)), "nodeName": "a"},
            {"addresses": ["::1"], "conditions": (conditions(true)), "nodeName": "b"},
        ],
    });
    assert_eq!(pages[0].list_at(&["items"]), [expected]);

    master.table.apply(row("a", None));
    master.table.apply(row("c", Some(&whole)));
    master.log.push(master.table.end_tick(master.log.revision() + 1));
    node.catch_up(&mut master);
    let lines = String::from_utf8(take(&mut node, 1 << 20)).unwrap();
    let events: Vec<Value> = lines.lines().map(|line| json::from_slice(line.as_bytes()).unwrap()).collect();
    let told = events.iter().map(|event| (event.str_at(&["type"]), event.str_at(&["object", "metadata", "name"])));
    assert_eq!(told.collect::<Vec<_>>(), [("MODIFIED", "c"), ("DELETED", "a")]);
    assert!(!node.replica.has_changes());
}

#[test]
fn a_damaged_message_changes_nothing() {
    let rng = &mut SeededRng::new(3);
    let history = history(rng, 60);
    let start = |revision| Master::start(&history, revision, &mut SeededRng::new(4));
    let mut master = start(30);
    let mut node = Node::new();
    node.catch_up(&mut master);
    master.tick(&history, 30);
    let Step::Send { message, .. } = node.cursor.next(&master.log, 60) else { panic!("no tick") };
    let before = node.replica.objects.clone();
    for at in 1..message.len() {
        let mut damaged = message.to_vec();
        damaged[at] ^= 1 << rng.below(8);
        for bytes in [&damaged[..], &message[..at]] {
            match node.replica.apply(60, bytes) {
                Err(_) => assert!(node.replica.objects == before, "byte {at}"),
                // The bit meant nothing, or belonged to a part that has changed back.
                Ok(()) => {
                    assert!(node.replica.objects == master.table.objects, "byte {at}");
                    node = Node::new();
                    node.catch_up(&mut start(30));
                }
            }
        }
    }
}
