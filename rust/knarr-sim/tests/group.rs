//! Simulates groups of three and five members with all kinds of fault. Reruns the seeds that exposed past bugs,
//! reintroduces known bugs, and checks that runs are deterministic.

use knarr_sim::{GroupBug, GroupReport, run_fail_over, run_group};

/// Simulates a group of this many members for each seed. Returns the sum of the reports.
fn live(members: u64, seeds: std::ops::Range<u64>) -> GroupReport {
    let mut sum = GroupReport::default();
    for seed in seeds {
        match run_group(seed, members, GroupBug::None) {
            Ok(report) => sum += report,
            Err(description) => panic!("{description}"),
        }
    }
    println!("{members} members: {sum:?}");
    sum
}

#[test]
fn three_members_outlive_every_fault() {
    let sum = live(3, 0..120);
    // Check that faults happened: a run without faults proves nothing.
    assert!(sum.ends > 500 && sum.terms > 200 && sum.snapshots > 100 && sum.changes > 100, "{sum:?}");
    assert!(sum.writes > 20_000 && sum.reads > 20_000 && sum.watched_revisions > 50_000, "{sum:?}");
}

#[test]
fn five_members_outlive_every_fault() {
    let sum = live(5, 0..60);
    assert!(sum.ends > 250 && sum.terms > 100 && sum.snapshots > 50 && sum.changes > 50, "{sum:?}");
}

#[test]
fn seeds_of_found_bugs_hold() {
    let text = include_str!("../../../tests/sim/seeds.toml");
    for bug in text.split("[[bug]]").skip(1) {
        let number = |name: &str| bug.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
        if let (Some(seed), Some(members)) = (number("seed = "), number("members = ")) {
            assert_eq!(run_group(seed, members, GroupBug::None).err(), None);
        }
    }
}

#[test]
fn members_can_go_back_until_the_upgrade_is_finished() {
    let mut sum = GroupReport::default();
    for seed in 0..40 {
        sum += knarr_sim::run_upgrade(seed, [1, 3, 3, 5][seed as usize % 4]).unwrap_or_else(|why| panic!("{why}"));
    }
    assert!(sum.downgrades > 20, "{sum:?}");
}

#[test]
fn a_seed_gives_the_same_life_twice() {
    for seed in 0..8 {
        assert_eq!(run_group(seed, 3, GroupBug::None), run_group(seed, 3, GroupBug::None));
    }
}

#[test]
fn known_bugs_are_found_again() {
    for bug in [GroupBug::LyingSync, GroupBug::EarlyAnswer, GroupBug::SecondProposal] {
        let found = (0..40).find(|seed| run_group(*seed, 3, bug).is_err());
        println!("{bug:?} is found by seed {found:?}");
        assert!(found.is_some(), "{bug:?} is not found");
    }
}

/// After `kill -9` of the leader, writes resume within 0.5 s (median) and 1.5 s (worst). If its host silently loses the
/// network, they resume within 3 s.
#[test]
fn writes_go_on_soon_after_a_leader_is_lost() {
    for (silently, median_ms, worst_ms) in [(false, 500, 1_500), (true, 3_000, 3_000)] {
        let pauses = (0..60).map(|seed| run_fail_over(seed, 3 + 2 * (seed % 2), silently));
        let mut pauses: Vec<u64> = pauses.collect::<Result<_, _>>().expect("no invariant is broken");
        pauses.sort_unstable();
        let (median, worst) = (pauses[pauses.len() / 2], pauses[pauses.len() - 1]);
        println!("silently {silently}: {median} ms, {worst} ms at worst");
        assert!(median <= median_ms && worst <= worst_ms, "silently {silently}: {pauses:?}");
    }
}
