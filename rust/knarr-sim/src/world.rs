//! Simulates a single-member store from a seed. The store takes writes, acknowledges them, loses power, recovers and is
//! checked. All writes are known in advance, so each state can be compared in full with a model. `group/` simulates
//! several members.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::net::NullNet;
use knarr_base::rng::mix;
use knarr_base::{Disk, DiskErrorKind, Revision, Rng, SeededRng};
use knarr_raft::{LogOptions, Snapshot};
use knarr_replica::{FatalError, OpenError, Options, Replica};
use knarr_store::{Command, KeySpace, Machine, Op, SnapshotPin, Txn, encode_command};

use crate::disk::SimDisk;
use crate::invariants::{acknowledged, damage, history, reads};
use crate::model::{Effect, Model};

/// A reintroduced bug, to check that the simulation finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    None,
    /// The disk reports syncs that it did not do.
    LyingSync,
    /// Writers get their response before the log is written.
    EarlyAnswer,
}

/// The result of a run. Equal seeds give equal reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Hash of everything that happened.
    pub trace: u64,
    /// The next random number of the simulation.
    pub next_random: u64,
    /// `losses` counts power losses and killed processes, and `flips` counts detected bit flips. `snapshots` and
    /// `revisions` count the snapshots and the written revisions.
    pub losses: u64,
    pub flips: u64,
    pub snapshots: u64,
    pub revisions: u64,
}

/// A running store.
struct Process {
    replica: Replica<()>,
    snapshot: Option<(Snapshot, SnapshotPin)>,
}

struct SingleStoreSimulation {
    disk: SimDisk,
    model: Model,
    rng: SeededRng,
    options: Options,
    bug: Bug,
    report: Report,
    keys: u64,
    value_bytes_max: u64,
}

/// Why a simulated process stopped early.
enum StopReason {
    PowerLost,
    Broken(String),
}

impl From<String> for StopReason {
    fn from(description: String) -> Self {
        Self::Broken(description)
    }
}

/// Simulates `seed`. Errors: an invariant is violated; the message says which.
pub fn run(seed: u64) -> Result<Report, String> {
    run_with_bug(seed, Bug::None)
}

/// Like [`run`], with a reintroduced bug.
pub fn run_with_bug(seed: u64, bug: Bug) -> Result<Report, String> {
    let mut world = SingleStoreSimulation::new(seed, bug);
    let lives = 3 + world.rng.below(6);
    for incarnation in 0..lives {
        // The last process does not lose power: the store must start and serve.
        if incarnation + 1 < lives {
            // Sometimes fail within the first few operations, so that power is also lost during startup.
            let within = if world.rng.chance(0.3) { 12 } else { 150 };
            let after = 1 + world.rng.below(within);
            world.disk.fail_after(after);
        }
        match world.run_process() {
            Ok(()) => world.disk.cancel_failure(),
            Err(StopReason::PowerLost) => {
                if incarnation + 1 == lives {
                    return Err(format!("seed {seed}: no power loss was planned, but it does not serve"));
                }
                world.report.losses += 1;
                // Sometimes kill only the process. Unsynced data then survives, but may be lost later.
                if world.rng.chance(0.2) { world.disk.restart_process() } else { world.disk.power_cycle() }
            }
            Err(StopReason::Broken(description)) => {
                return Err(format!("seed {seed}, life {incarnation}: {description}"));
            }
        }
        if world.rng.chance(0.3) {
            world
                .check_bit_flip_detected()
                .map_err(|description| format!("seed {seed}, after life {incarnation}: {description}"))?;
        }
    }
    world.report.revisions = world.model.revision().0;
    world.report.next_random = world.rng.next_u64();
    world.add_to_trace(world.disk.operation_count());
    Ok(world.report)
}

/// Runs three processes in a row on one disk. The first loses power in its disk operation number `at` (counted from 1),
/// and the second in its operation number `again`. The third process must start and serve.
/// Returns whether the first process got as far as operation `at`. Fails if an invariant is violated.
pub fn run_losing_power_at(seed: u64, at: u64, again: u64) -> Result<bool, String> {
    let mut world = SingleStoreSimulation::new(seed, Bug::None);
    for (incarnation, after) in [Some(at), Some(again), None].into_iter().enumerate() {
        if let Some(after) = after {
            world.disk.fail_after(after);
        }
        match (world.run_process(), after) {
            (Ok(()), Some(_)) if incarnation == 0 => return Ok(false),
            (Ok(()), _) => world.disk.cancel_failure(),
            (Err(StopReason::PowerLost), Some(_)) => world.disk.power_cycle(),
            (Err(StopReason::PowerLost), None) => return Err(format!("seed {seed}, {at}, {again}: it does not serve")),
            (Err(StopReason::Broken(description)), _) => {
                return Err(format!("seed {seed}, {at}, {again}, life {incarnation}: {description}"));
            }
        }
    }
    Ok(true)
}

impl SingleStoreSimulation {
    /// Creates a simulation with an empty disk, and derives all parameters from the seed.
    fn new(seed: u64, bug: Bug) -> Self {
        let root = SeededRng::new(mix(seed));
        let mut rng = root.child("world");
        let disk = SimDisk::new(root.child("disk"));
        if bug == Bug::LyingSync {
            disk.lie_about_syncs();
        }
        let mut options = Options::default();
        options.raft.log = LogOptions { segment_bytes: 4_096 << rng.below(4), fsync: true };
        options.raft.entry_cache_bytes_max = rng.below(2) as usize * 10_000;
        let (keys, value_bytes_max) = (1 + rng.below(30), 1 + rng.below(3_000));
        Self { disk, model: Model::default(), rng, options, bug, report: Report::default(), keys, value_bytes_max }
    }

    fn add_to_trace(&mut self, what: u64) {
        self.report.trace = mix(self.report.trace ^ what);
    }

    /// Runs one process: opens the store, checks it, and writes for a while.
    fn run_process(&mut self) -> Result<(), StopReason> {
        let mut process = self.open().map_err(stop_for_open_error)?;
        let machine = process.replica.machine().clone();
        let recovered = machine.revision(KeySpace::Cluster);
        acknowledged::check(&self.model, recovered)?;
        self.model.truncate(recovered);
        self.model.acknowledged = recovered; // this revision was returned to a client, so from now on it must stay
        self.check_against_model(&machine)?;
        self.add_to_trace(recovered.0);
        for _ in 0..5 + self.rng.below(40) {
            self.step(&mut process)?;
        }
        self.check_against_model(&machine)
    }

    fn open(&mut self) -> Result<Process, OpenError> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.process_handle());
        let rng = Box::new(self.rng.child("raft"));
        Ok(Process { replica: Replica::open(disk, self.options.clone(), rng)?, snapshot: None })
    }

    fn check_against_model(&mut self, machine: &Machine) -> Result<(), StopReason> {
        let (compacted, revision) = (machine.compacted(KeySpace::Cluster), machine.revision(KeySpace::Cluster));
        let oldest = Revision(compacted.0.max(1));
        for at in [revision, oldest, Revision(oldest.0 + self.rng.below(revision.0 - oldest.0 + 1))] {
            reads::check(&self.model, machine, at)?;
        }
        let from = compacted.next();
        let changes = machine.history(KeySpace::Cluster, from).map_err(|error| error.to_string())?;
        history::check(&self.model, from, &changes)?;
        if machine.digest() != machine.recompute_digest() {
            return Err(StopReason::Broken("the digest does not match the index".to_owned()));
        }
        self.add_to_trace(machine.digest());
        Ok(())
    }

    fn step(&mut self, process: &mut Process) -> Result<(), StopReason> {
        let machine = process.replica.machine().clone();
        let mut proposed = 0;
        for _ in 0..1 + self.rng.below(8) {
            let command = self.random_command(&machine);
            let encoded = encode_command(&command).map_err(|error| error.to_string())?;
            if process.replica.submit(encoded, Some(())) {
                return Err(StopReason::Broken("some kilobytes are too much for one sync".to_owned()));
            }
            proposed += 1;
        }
        if self.bug == Bug::EarlyAnswer {
            self.model.acknowledged = self.model.revision();
        }
        let output = process.replica.process_ready(&mut NullNet).map_err(stop_for_fatal_error)?;
        if output.answers.len() != proposed || output.answers.iter().any(|(_, answer)| answer.is_err()) {
            return Err(StopReason::Broken("a store that leads itself does not answer, or refuses".to_owned()));
        }
        self.model.acknowledged = self.model.revision();
        if machine.revision(KeySpace::Cluster) != self.model.revision() {
            return Err(StopReason::Broken("the store is at another revision than its writers".to_owned()));
        }
        match self.rng.below(8) {
            0 => {
                let settled = machine.revision(KeySpace::Cluster);
                machine.maintain(|_| settled);
            }
            1 => process.replica.group().spare_segment_job()().map_err(|error| stop_for_disk_error(&error))?,
            2 if process.snapshot.is_none() => process.snapshot = process.replica.begin_snapshot(true),
            3 => self.write_snapshot(process)?,
            _ => {}
        }
        Ok(())
    }

    /// Writes the snapshot that was started some steps ago.
    fn write_snapshot(&mut self, process: &mut Process) -> Result<(), StopReason> {
        let Some((snapshot, pin)) = process.snapshot.take() else { return Ok(()) };
        let written = knarr_replica::write_snapshot(&self.disk, process.replica.machine(), &snapshot, &pin);
        let bytes = written.map_err(|error| stop_for_disk_error(&error))?;
        process.replica.end_snapshot(&snapshot, pin, Some(bytes)).map_err(stop_for_fatal_error)?;
        self.report.snapshots += 1;
        Ok(())
    }

    /// Returns a random command, and applies its effect to the model.
    fn random_command(&mut self, machine: &Machine) -> Command {
        let space = KeySpace::Cluster;
        if self.rng.chance(0.05) {
            let (low, high) = (machine.compacted(space).0, machine.revision(space).0);
            return Command::Compact { space, revision: Revision(low + self.rng.below(high - low + 1)) };
        }
        let before = self.model.state_at(self.model.revision());
        let mut then = Vec::new();
        let mut effects: Vec<Effect> = Vec::new();
        for _ in 0..1 + self.rng.below(3) {
            let key = Bytes::from(format!("core/pods/ns/p{:03}", self.rng.below(self.keys)));
            if effects.iter().any(|(used, _)| *used == key) {
                continue;
            }
            if self.rng.chance(0.2) {
                if before.contains_key(&key) {
                    effects.push((key.clone(), None));
                    then.push(Op::Delete { from: key, to: None });
                }
                continue;
            }
            // Usually change only one byte, like an update of a Pod.
            let length = self.rng.below(self.value_bytes_max) as usize;
            let mut value = before.get(&key).map_or_default(|old| old.to_vec());
            if value.is_empty() || self.rng.chance(0.2) {
                value = vec![0; length];
                self.rng.fill(&mut value);
            } else {
                let at = self.rng.below(value.len() as u64) as usize;
                value[at] = value[at].wrapping_add(1);
            }
            let value = Bytes::from(value);
            effects.push((key.clone(), Some(value.clone())));
            then.push(Op::Put { key, value, lease: 0 });
        }
        self.model.propose(effects);
        Command::Txn(Txn { space, compare: Vec::new(), then, otherwise: Vec::new() })
    }

    /// Flips a bit in the log or the snapshot, and checks that the store refuses to start and names the file. Then
    /// flips the bit back, so that the simulation can continue.
    fn check_bit_flip_detected(&mut self) -> Result<(), String> {
        // First let the store start once, so that torn data is cleared and everything on the disk is synced.
        self.disk.cancel_failure();
        let Ok(process) = self.open() else { return Err("it does not come up with its power on".to_owned()) };
        let recovered = process.replica.machine().revision(KeySpace::Cluster);
        acknowledged::check(&self.model, recovered)?;
        self.model.truncate(recovered);
        self.model.acknowledged = recovered;
        drop(process);
        let names = self.disk.list().map_err(|error| error.to_string())?;
        let newest = names.iter().rfind(|name| name.starts_with("snap-") && name.ends_with(".snap")).cloned();
        let targets: Vec<String> =
            names.into_iter().filter(|name| name.starts_with("log-") || Some(name) == newest.as_ref()).collect();
        let file = targets[self.rng.below(targets.len() as u64) as usize].clone();
        let bytes = self.disk.file_bytes(&file);
        let (offset, bit) = (self.rng.below(bytes.len() as u64), self.rng.below(8) as u8);
        self.disk.flip_bit(&file, offset as usize, bit);
        let refused = match self.open() {
            Ok(_) => None,
            Err(OpenError::Log(error)) => Some(error),
            Err(error) => return Err(format!("a bit is flipped in {file}, it says: {error}")),
        };
        damage::check(refused.as_ref(), &file, offset / 512 * 512, file.starts_with("log-"))?;
        self.disk.flip_bit(&file, offset as usize, bit);
        self.report.flips += 1;
        self.add_to_trace(offset);
        Ok(())
    }
}

fn stop_for_disk_error(error: &knarr_base::DiskError) -> StopReason {
    if error.kind == DiskErrorKind::PowerLost { StopReason::PowerLost } else { StopReason::Broken(error.to_string()) }
}

fn stop_for_fatal_error(fatal: FatalError) -> StopReason {
    match fatal {
        FatalError::Disk(error) => stop_for_disk_error(&error.0),
        other => StopReason::Broken(other.to_string()),
    }
}

fn stop_for_open_error(error: OpenError) -> StopReason {
    match error {
        OpenError::Log(knarr_raft::OpenError::Disk(error)) => stop_for_disk_error(&error),
        other => StopReason::Broken(other.to_string()),
    }
}
