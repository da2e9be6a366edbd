//! Runs thousands of simulations of a single-member store. Some tests cut the power at every possible point. Others
//! rerun the seeds that exposed past bugs, reintroduce known bugs, and check that runs are deterministic.

use knarr_sim::{Bug, run, run_losing_power_at, run_with_bug};

#[test]
fn nothing_acknowledged_is_lost_in_thousands_of_lives() {
    let (mut losses, mut flips, mut snapshots) = (0, 0, 0);
    for seed in 0..2_000 {
        match run(seed) {
            Ok(report) => {
                losses += report.losses;
                flips += report.flips;
                snapshots += report.snapshots;
            }
            Err(description) => panic!("{description}"),
        }
    }
    println!("{losses} power losses, {flips} flips refused, {snapshots} snapshots");
    // Check that faults happened: a run without faults proves nothing.
    assert!(losses > 4_000 && flips > 1_000 && snapshots > 1_000, "{losses} {flips} {snapshots}");
}

#[test]
fn power_is_lost_at_every_point() {
    let mut points = 0;
    for seed in 0..40 {
        // Also cut the power during each recovery, at a different point each time. Opening the store takes about
        // sixteen disk operations.
        for at in 1.. {
            match run_losing_power_at(seed, at, 1 + at % 17) {
                Ok(true) => points += 1,
                Ok(false) => break,
                Err(description) => panic!("{description}"),
            }
        }
    }
    println!("{points} points");
    assert!(points > 2_000, "{points}");
}

#[test]
fn seeds_of_found_bugs_hold() {
    let text = include_str!("../../../tests/sim/seeds.toml");
    // Skip the seeds that have a `members` key, because `tests/group.rs` runs them.
    let alone = text.split("[[bug]]").filter(|bug| !bug.contains("members = "));
    for seed in alone.flat_map(str::lines).filter_map(|line| line.strip_prefix("seed = ")?.parse().ok()) {
        assert_eq!(run(seed).err(), None);
    }
}

#[test]
fn a_seed_gives_the_same_life_twice() {
    for seed in 0..50 {
        assert_eq!(run(seed), run(seed));
    }
    assert_ne!(run(1), run(2));
}

#[test]
fn known_bugs_are_found_again() {
    for bug in [Bug::LyingSync, Bug::EarlyAnswer] {
        let found = (0..100)
            .filter(|seed| std::panic::catch_unwind(|| run_with_bug(*seed, bug)).is_ok_and(|end| end.is_err()))
            .count();
        assert!(found > 20, "{bug:?} was found in {found} of 100 lives");
    }
}
