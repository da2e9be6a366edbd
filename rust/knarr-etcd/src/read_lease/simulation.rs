//! Goal: while a master reads from memory, nobody has seen anything newer than its memory. Method: three masters on a
//! simulated etcd, with random delays, pauses and restarts. Everything that a master has applied counts as seen.

use std::collections::BTreeMap;
use std::time::Duration;

use knarr_base::{Instant, Revision, Rng, SeededRng};

use super::{LEASE_VALIDITY, ReadLeaseStep, RevisionQueue};
use crate::group::Group;

const MASTERS: usize = 3;
const TTL_MS: u64 = 3_000;
const RENEW_MS: u64 = 750;

#[derive(Clone, Copy)]
enum Change {
    Write,
    Registered(usize),
    /// A master's lease has ended, which deletes its keys. The flag says whether `sole` was one of them.
    Ended(usize, bool),
    Created(i64),
    Deleted,
}

#[derive(Clone, Copy)]
enum Call {
    Register,
    /// A lease, and when the renewal was sent.
    Renew(i64, u64),
    WriteReadLease(i64, ReadLeaseStep),
}

#[derive(Clone, Copy)]
enum EtcdResponse {
    Registered(i64),
    Renewed(u64),
    NotFound,
    Done,
}

#[derive(Default)]
struct Etcd {
    log: Vec<Change>,
    /// The master and the expiry time of each lease.
    leases: BTreeMap<i64, (usize, u64)>,
    granted: i64,
    sole: Option<(i64, Revision)>,
}

impl Etcd {
    fn write(&mut self, change: Change) -> Revision {
        self.log.push(change);
        Revision(self.log.len() as u64)
    }

    fn revoke_leases(&mut self, ended: impl Fn(usize, u64) -> bool) {
        let leases: Vec<i64> =
            self.leases.iter().filter(|(_, (of, end))| ended(*of, *end)).map(|(lease, _)| *lease).collect();
        for lease in leases {
            let Some((of, _)) = self.leases.remove(&lease) else { continue };
            let sole = self.sole.take_if(|(owner, _)| *owner == lease).is_some();
            self.write(Change::Ended(of, sole));
        }
    }

    fn execute(&mut self, master: usize, call: Call, now: u64) -> EtcdResponse {
        match call {
            Call::Register => {
                self.revoke_leases(|of, _| of == master);
                self.granted += 1;
                self.leases.insert(self.granted, (master, now + TTL_MS));
                self.write(Change::Registered(master));
                return EtcdResponse::Registered(self.granted);
            }
            Call::Renew(lease, sent) => {
                let Some((_, end)) = self.leases.get_mut(&lease) else { return EtcdResponse::NotFound };
                *end = now + TTL_MS;
                return EtcdResponse::Renewed(sent);
            }
            Call::WriteReadLease(lease, ReadLeaseStep::Create) => {
                if self.sole.is_none() && self.leases.contains_key(&lease) {
                    let created = self.write(Change::Created(lease));
                    self.sole = Some((lease, created));
                }
            }
            Call::WriteReadLease(_, ReadLeaseStep::Delete(created)) => {
                if self.sole.take_if(|(_, of)| *of == created).is_some() {
                    self.write(Change::Deleted);
                }
            }
        }
        EtcdResponse::Done
    }
}

#[derive(Default)]
struct Master {
    group: Group,
    queue: RevisionQueue<Change>,
    received: usize,
    applied: usize,
    /// The revision that must be applied before the store is open.
    opens_at: Option<usize>,
    paused_until: u64,
    renew_at: u64,
    answers: Vec<EtcdResponse>,
}

fn name(master: usize) -> String {
    master.to_string()
}

impl Master {
    fn apply(&mut self, revision: Revision, change: Change) {
        match change {
            Change::Write => {}
            Change::Registered(of) => {
                self.group.masters.insert(name(of), (String::new(), 0));
            }
            Change::Ended(of, sole) => {
                self.group.masters.remove(&name(of));
                if sole {
                    self.group.read_lease.owner = None;
                }
            }
            Change::Created(lease) => self.group.read_lease.owner = Some((lease, revision)),
            Change::Deleted => self.group.read_lease.owner = None,
        }
        self.applied = revision.0 as usize;
    }
}

struct World {
    random: SeededRng,
    now: u64,
    validity: Duration,
    etcd: Etcd,
    masters: Vec<Master>,
    /// The calls in flight, as (time of execution in etcd, calling master, that master's start count, call).
    calls: Vec<(u64, usize, u64, Call)>,
    starts: [u64; MASTERS],
    /// The newest revision that anybody has seen.
    seen: usize,
    /// How often a master was found to read from memory.
    alone: u64,
}

impl World {
    fn new(seed: u64, validity: Duration) -> Self {
        Self {
            random: SeededRng::new(seed),
            now: 1,
            validity,
            etcd: Etcd::default(),
            masters: (0..MASTERS).map(|_| Master::default()).collect(),
            calls: Vec::new(),
            starts: [0; MASTERS],
            seen: 0,
            alone: 0,
        }
    }

    /// Restarts a master, which loads a slightly older state.
    fn restart(&mut self, me: usize) {
        let at = self.etcd.log.len().saturating_sub(self.random.below(50) as usize);
        let paused_until = self.now + self.random.below(6_000);
        let mut master = Master { received: at, paused_until, ..Master::default() };
        for (before, change) in self.etcd.log[..at].iter().enumerate() {
            master.apply(Revision(before as u64 + 1), *change);
        }
        self.masters[me] = master;
        self.starts[me] += 1;
    }

    fn call(&mut self, me: usize, call: Call) {
        let due = self.now + self.random.below(300);
        self.calls.push((due, me, self.starts[me], call));
    }

    fn step_master(&mut self, me: usize) {
        let master = &mut self.masters[me];
        for answer in std::mem::take(&mut master.answers) {
            match answer {
                EtcdResponse::Registered(lease) => {
                    master.group.lease = lease;
                    master.opens_at.get_or_insert(self.etcd.log.len());
                }
                EtcdResponse::Renewed(sent) => {
                    master.group.read_lease.until = Instant(sent * 1_000_000) + self.validity
                }
                EtcdResponse::NotFound => (master.group.lease, master.renew_at) = (0, 0),
                EtcdResponse::Done => {}
            }
        }
        for _ in 0..self.random.below(8) {
            let Some(change) = self.etcd.log.get(master.received) else { break };
            master.received += 1;
            let deletes = matches!(change, Change::Deleted | Change::Ended(_, true));
            master.queue.push(Revision(master.received as u64), *change, deletes);
        }
        while let Some((revision, change)) = master.queue.pop_ready(master.group.has_foreign_read_lease()) {
            master.apply(revision, change);
        }
        if master.opens_at.is_some_and(|revision| master.applied >= revision) {
            self.seen = self.seen.max(master.applied);
        }
        let step = master.group.next_read_lease_step(&name(me));
        let lease = master.group.lease;
        let renews = self.now >= master.renew_at;
        if renews {
            master.renew_at = self.now + RENEW_MS;
        }
        if let Some(step) = step {
            self.call(me, Call::WriteReadLease(lease, step));
        }
        if renews {
            self.call(me, if lease == 0 { Call::Register } else { Call::Renew(lease, self.now) });
        }
        if self.random.chance(0.3) {
            self.etcd.write(Change::Write);
        }
    }

    /// Whether every master that reads from memory has applied the revision `seen`.
    fn reads_are_current(&mut self) -> bool {
        let now = Instant(self.now * 1_000_000);
        for (me, master) in self.masters.iter().enumerate() {
            if master.paused_until <= self.now && master.group.read_lease_deadline(&name(me)) > now {
                self.alone += 1;
                if master.applied < self.seen {
                    return false;
                }
            }
        }
        true
    }

    fn step(&mut self, faults: bool) -> bool {
        self.now += self.random.below(50);
        let now = self.now;
        self.etcd.revoke_leases(|_, end| end <= now);
        for (_, me, start, call) in self.calls.extract_if(.., |(due, ..)| *due <= now) {
            let answer = self.etcd.execute(me, call, now);
            if self.starts[me] == start {
                self.masters[me].answers.push(answer);
            }
        }
        for me in 0..MASTERS {
            if faults && self.random.chance(0.004) {
                self.masters[me].paused_until = now + self.random.below(8_000);
            }
            if faults && self.random.chance(0.002) {
                self.restart(me);
            }
            if !self.reads_are_current() {
                return false;
            }
            if self.masters[me].paused_until <= now {
                self.step_master(me);
            }
        }
        self.reads_are_current()
    }
}

/// Runs one simulation. Returns whether all reads from memory were current, and the final state.
fn run(seed: u64, validity: Duration) -> (bool, World) {
    let mut world = World::new(seed, validity);
    let held = (0..4_000).all(|_| world.step(true));
    (held, world)
}

#[test]
fn reads_from_memory_are_current() {
    let mut alone = 0;
    for seed in 0..100 {
        let (held, mut world) = run(seed, LEASE_VALIDITY);
        assert!(held, "seed {seed}");
        alone += world.alone;
        // Without faults, all masters keep up with etcd, and no master owns the key `sole`.
        assert!((0..2_000).all(|_| world.step(false)), "seed {seed}");
        assert!(world.etcd.sole.is_none(), "seed {seed}");
        for master in &world.masters {
            assert!(world.etcd.log.len() - master.applied < 50, "seed {seed}");
        }
        // Pause all masters but one. The remaining master must then read from memory again.
        (1..MASTERS).for_each(|me| world.masters[me].paused_until = u64::MAX);
        let before = world.alone;
        assert!((0..500).all(|_| world.step(false)) && world.alone > before, "seed {seed}");
    }
    assert!(alone > 1_000, "too few reads from memory to prove anything: {alone}");
}

#[test]
fn reads_after_the_end_of_the_lease_are_found() {
    assert!((0..100).any(|seed| !run(seed, Duration::from_secs(6)).0));
}
