//! Repeats the simulation of one seed, or runs many: `cargo run --release -p knarr-sim --example sim -- --seed N` or
//! `-- --seeds COUNT [--from N]`.
//!
//! `--members 1` (the default) simulates a single store, `3` and `5` a Raft group of that size, and `0` a group whose
//! size depends on the seed. Simulating a group with `--seed` prints every step. With `--seeds`, the progress is
//! printed every 100 seeds, so that you can resume a run with `--from`.

use std::process::ExitCode;

use knarr_sim::{GroupBug, GroupReport, run, run_group, run_group_verbose};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let value = |name: &str| {
        let at = arguments.iter().position(|argument| argument == name)?;
        arguments.get(at + 1)?.parse::<u64>().ok()
    };
    let from = value("--from").unwrap_or(0);
    let seeds = match (value("--seed"), value("--seeds")) {
        (Some(seed), _) => seed..seed + 1,
        (None, Some(count)) => from..from + count,
        (None, None) => {
            eprintln!("usage: sim --seed N | --seeds COUNT [--from N]   [--members 0|1|3|5]");
            return ExitCode::from(2);
        }
    };
    let members = value("--members").unwrap_or(1);
    let one = seeds.end - seeds.start == 1;
    let (mut failures, mut sum) = (0, GroupReport::default());
    if !one && members != 1 {
        // Silence panics, because a failed group's error already includes the panic message.
        std::panic::set_hook(Box::new(|_| {}));
    }
    for seed in seeds.clone() {
        let ended = if members == 1 {
            run(seed).map(|report| {
                if one {
                    println!("seed {seed}: {report:?}")
                }
            })
        } else {
            let ended = if one { run_group_verbose(seed, members) } else { run_group(seed, members, GroupBug::None) };
            ended.map(|report| sum += report)
        };
        if let Err(description) = ended {
            failures += 1;
            println!("{description}");
        }
        if (seed + 1 - seeds.start) % 100 == 0 {
            println!("seeds {}..={seed}: {failures} failed", seeds.start);
        }
    }
    println!("{} seeds, {failures} failed; {sum:?}", seeds.end - seeds.start);
    if failures > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
