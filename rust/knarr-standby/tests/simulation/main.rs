//! Goal: whatever happens to the masters, no node stays at one that it cannot use, none is passed back and forth, the
//! masters stay fast, and the balance returns. Method: the real choice and roster in a seeded world (`world.rs`).
//! `STANDBY_SEEDS=N` sets the number of random runs.

mod world;

use std::time::Duration;

use knarr_base::rng::{Rng, SeededRng};
use world::{MASTERS, Power, World};

const SECOND: Duration = Duration::from_secs(1);
/// The service level of requests is a second.
const WAIT_MAX: Duration = Duration::from_millis(600);
const SETTLED_WITHIN: Duration = Duration::from_secs(400);

fn most_moves(world: &World) -> u32 {
    world.nodes.iter().map(|node| node.moves).max().expect("nodes")
}

fn assert_masters_stayed_fast(world: &World) {
    let waits: Vec<_> = world.masters.iter().map(|master| master.longest_wait).collect();
    assert!(waits.iter().all(|wait| *wait < WAIT_MAX), "{waits:?}");
}

fn assert_balance_returns(world: &mut World) {
    world.run_until(SETTLED_WITHIN, World::is_settled).expect("the nodes settle");
    let (even, count) = (world.nodes.len() / MASTERS, world.nodes.len());
    assert!((0..MASTERS).all(|master| world.nodes_at(master).abs_diff(even) < 3 * count.isqrt()));
    world.reset_counts();
    world.run_for(200 * SECOND);
    assert_eq!((most_moves(world), world.handshakes), (0, 0), "a settled cluster is quiet");
}

#[test]
fn each_survivor_takes_eight_thousand_nodes_quickly_and_new_pods_come_first() {
    let mut world = World::new(1, 48_000);
    let lost: Vec<usize> = (0..world.nodes.len()).filter(|node| world.nodes[*node].primary == Some(0)).collect();
    let (before, during) = (lost[lost.len() - 1], lost[lost.len() - 2]);
    world.bind_pod(before);
    world.freeze(0);
    let began = world.now;
    world.run_for(4 * SECOND);
    assert!(world.nodes[before].moved_at > began && world.nodes[during].moves == 0);
    world.bind_pod(during);
    world.run_for(WAIT_MAX);
    assert_eq!(world.nodes[during].moves, 1);
    world.run_until(2 * SECOND, |world| !world.has_renewals(0)).expect("no Lease goes into the void");
    world.run_until(10 * SECOND, World::is_served).expect("all have moved");
    println!("served after {:?}", world.now - began);
    assert!(world.now - began < 13 * SECOND, "three seconds to notice, and ten to move");
    assert_eq!((most_moves(&world), world.handshakes), (1, 0));
    world.run_until(65 * SECOND, |world| world.nodes.iter().all(|node| node.choice.standby_link().is_some())).unwrap();
    assert_masters_stayed_fast(&world);
}

#[test]
fn the_nodes_of_a_killed_master_do_not_stampede() {
    let mut world = World::new(2, 12_000);
    world.kill(0);
    world.run_until(5 * SECOND, World::is_served).expect("all have moved");
    assert_eq!(world.handshakes, 0);
    world.run_for(20 * SECOND);
    world.revive(0);
    world.run_until(SETTLED_WITHIN, World::is_settled).expect("the nodes settle");
    assert_eq!(most_moves(&world), 2);
    assert_masters_stayed_fast(&world);
    assert_balance_returns(&mut world);
}

#[test]
fn in_a_small_cluster_nodes_move_at_once() {
    let mut world = World::new(3, 60);
    world.kill(0);
    assert!(world.is_served());
    world.run_for(SECOND);
    world.freeze(1);
    world.run_until(3 * SECOND, World::is_served).expect("all have moved");
}

#[test]
fn a_rolling_restart_leaves_no_node_without_a_master() {
    let mut world = World::new(4, 12_000);
    for master in 0..MASTERS {
        world.leave(master);
        let has_stopped = |world: &World| world.masters[master].power == Power::Off;
        world.run_until(50 * SECOND, has_stopped).expect("the master stops");
        world.run_for(3 * SECOND);
        world.revive(master);
        world.run_for(2 * SECOND);
    }
    assert_eq!(world.outages, 0);
    assert_masters_stayed_fast(&world);
    assert_balance_returns(&mut world);
}

#[test]
fn a_short_false_alarm_costs_some_moves_and_no_handshake() {
    let mut world = World::new(5, 24_000);
    world.blind = vec![(1, 0)];
    world.run_for(3 * SECOND);
    world.blind.clear();
    world.run_for(10 * SECOND);
    let moved = world.nodes.iter().filter(|node| node.moves > 0).count();
    assert!((1..3_000).contains(&moved) && world.handshakes == 0, "{moved}, {}", world.handshakes);
    assert_masters_stayed_fast(&world);
    assert_balance_returns(&mut world);
}

#[test]
fn masters_that_cannot_reach_each_other_do_not_pass_nodes_back_and_forth() {
    let circle = vec![(0, 1), (1, 2), (2, 0)];
    for (count, blind) in [60, 3_000].into_iter().flat_map(|count| {
        [vec![(0, 1)], vec![(0, 1), (1, 0)], vec![(0, 1), (2, 1)], circle.clone()].map(|blind| (count, blind))
    }) {
        let mut world = World::new(6, count);
        world.blind.clone_from(&blind);
        world.run_for(120 * SECOND);
        world.reset_counts();
        world.run_for(300 * SECOND);
        assert_eq!((most_moves(&world), world.handshakes), (0, 0), "{count} nodes, {blind:?}");
        assert!(world.is_served());
        world.blind.clear();
        assert_balance_returns(&mut world);
    }
}

#[test]
fn an_election_moves_no_node() {
    let mut world = World::new(7, 3_000);
    (0..MASTERS).for_each(|master| world.set_serving(master, false));
    for master in 0..MASTERS {
        world.run_for(Duration::from_millis(500));
        world.set_serving(master, true);
    }
    world.run_for(30 * SECOND);
    assert_eq!((most_moves(&world), world.handshakes), (0, 0));
}

#[test]
fn nodes_do_not_overload_masters_that_have_no_leader() {
    let mut world = World::new(9, 12_000);
    (0..MASTERS).for_each(|master| world.set_serving(master, false));
    world.run_for(60 * SECOND);
    assert!(world.handshakes <= 12_000, "{}", world.handshakes);
    assert_masters_stayed_fast(&world);
}

#[test]
fn a_node_that_alone_is_cut_off_asks_for_its_call() {
    let mut world = World::new(8, 3_000);
    world.nodes[0].cut_from = world.nodes[0].primary;
    world.run_until(21 * SECOND, World::is_served).expect("the node moves");
    world.run_for(300 * SECOND);
    assert_eq!(world.nodes.iter().map(|node| node.moves).sum::<u32>(), 1);
    world.nodes[0].cut_from = None;
    assert_balance_returns(&mut world);
}

/// Applies random faults to two masters. The third stays up, so every node must find it.
fn run_with_faults(seed: u64) -> Vec<(u32, Duration)> {
    let mut rng = SeededRng::new(seed);
    let count = [30, 400, 2_000][rng.below(3) as usize];
    let mut world = World::new(seed, count);
    let faults = 1 + rng.below(12) as u32;
    for _ in 0..faults {
        let (master, node) = (rng.below(2) as usize, rng.below(count as u64) as usize);
        match rng.below(9) {
            0 => world.freeze(master),
            1 => world.kill(master),
            2 => world.leave(master),
            3 => world.set_serving(master, rng.chance(0.3)),
            4 => world.blind.push((master, rng.below(MASTERS as u64) as usize)),
            5 => world.nodes[node].cut_from = Some(master),
            6 => world.bind_pod(node),
            _ => world.revive(master),
        }
        let longest = [300, 5_000, 60_000][rng.below(3) as usize];
        world.run_for(Duration::from_millis(rng.below(longest)));
    }
    world.run_for(60 * SECOND);
    assert!(world.is_served(), "seed {seed}: a node is left at a master that it cannot use");
    assert!(most_moves(&world) <= 3 * faults, "seed {seed}: {} moves for {faults} faults", most_moves(&world));
    world.blind.clear();
    world.nodes.iter_mut().for_each(|node| node.cut_from = None);
    for _ in 0..2 {
        for master in 0..MASTERS {
            world.revive(master);
            world.set_serving(master, true);
        }
        // A master that was frozen during its hand-over stops now.
        world.run_for(60 * SECOND);
    }
    assert!(world.run_until(SETTLED_WITHIN, World::is_settled).is_some(), "seed {seed}: the nodes do not settle");
    world.nodes.iter().map(|node| (node.moves, node.moved_at)).collect()
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the number of runs is a setting of this test")]
fn after_random_faults_all_nodes_are_served_and_settle() {
    let seeds = std::env::var("STANDBY_SEEDS").map_or(40, |text| text.parse().expect("a number"));
    (0..seeds).for_each(|seed| drop(run_with_faults(seed)));
    assert_eq!(run_with_faults(0), run_with_faults(0), "the same seed gives the same run");
}
