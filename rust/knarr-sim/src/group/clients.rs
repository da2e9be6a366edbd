//! Clients of the group. They write, read and watch at any member, and retry if they get no response.

use bytes::Bytes;
use knarr_base::{MemberId, Revision, Rng, Term};
use knarr_store::{Cmp, Command, CommandOutcome, Compare, KeySpace, Op, StoreError, Txn, encode_command};

use super::{CALL_TIMEOUT_MS, Event, GroupBug, GroupSimulation, ProcessInput, value_for_write};
use crate::invariants::order::OperationStart;
use crate::invariants::{Verdict, reads, watches};

const SPACE: KeySpace = KeySpace::Cluster;

/// A write that its client may retry. The write is conditional on a revision (`guard`), so it takes effect only once.
#[derive(Clone, Debug)]
pub(super) struct RetryableWrite {
    write: u64,
    guard: Revision,
}

#[derive(Default)]
pub(super) struct Client {
    member: Option<MemberId>,
    /// The revision of the client's own key, if known.
    known: Option<Revision>,
    again: Option<RetryableWrite>,
}

#[derive(Debug)]
enum Operation {
    Read {
        key: Bytes,
    },
    /// A write. `again` is set if it was sent before with an unknown outcome.
    Write {
        write: u64,
        guard: Option<Revision>,
        again: bool,
    },
    Compact,
}

/// A call that a member has not answered yet.
#[derive(Debug)]
pub(super) struct Call {
    client: usize,
    pub member: MemberId,
    began: OperationStart,
    what: Operation,
}

/// A client that watches all changes, and sometimes switches to another member.
#[derive(Default)]
pub(super) struct Watcher {
    /// The watched member, the member's incarnation, and the watcher's position in the member's change log.
    at: Option<(MemberId, u64, usize)>,
    /// The next expected revision; 0 if the watcher must list first.
    next: Revision,
}

/// The id of the write that produced a value.
pub(super) fn write_id_of(value: &[u8]) -> Option<u64> {
    value.first_chunk::<8>().map(|bytes| u64::from_le_bytes(*bytes))
}

fn client_key(client: usize) -> Bytes {
    format!("by/{client}").into()
}

impl GroupSimulation {
    /// Sends a client's next call.
    pub(super) fn step_client(&mut self, index: usize) {
        if self.clients_stopped {
            return;
        }
        // During faults, clients rarely switch members. Afterwards they always do, so that every member is tested.
        let moves = self.rng.chance(if self.healed_at.is_some() { 1.0 } else { 0.1 });
        let stays =
            |id: &MemberId| !moves && self.hosts.get(id).is_some_and(|host| host.process.is_some() && !host.gone);
        let member = self.clients[index].member.filter(stays).or_else(|| self.random_running_host());
        self.clients[index].member = member;
        let Some(member) = member else { return self.schedule_within(500, Event::Client(index)) };
        let number = self.next_id();
        let (what, command) = self.choose_operation(index, member, number);
        let input = match &command {
            None => ProcessInput::Read(number),
            Some(command) => {
                ProcessInput::Submit(number, encode_command(command).expect("simulated commands are valid"))
            }
        };
        if let (GroupBug::EarlyAnswer, Operation::Write { write, guard: None, .. }) = (self.bug, &what) {
            self.outcomes.record_acknowledged(*write, None);
        }
        if let (GroupBug::SecondProposal, ProcessInput::Submit(_, command)) = (self.bug, &input)
            && self.leader_term_of(member).is_none()
            && self.rng.chance(0.01)
        {
            self.deliver(member, ProcessInput::Submit(0, command.clone())); // no client waits for call 0
        }
        if self.verbose {
            println!("{} ms: member {member} takes call {number}: {what:?}", self.now);
        }
        self.calls.insert(number, Call { client: index, member, began: self.order.begin(), what });
        self.schedule_at(self.now + CALL_TIMEOUT_MS, Event::CallTimeout(number));
        self.deliver(member, input);
    }

    fn choose_operation(&mut self, index: usize, member: MemberId, number: u64) -> (Operation, Option<Command>) {
        let own = client_key(index);
        let shared = Bytes::from(format!("pods/{:02}", self.rng.below(self.keys)));
        if let Some(RetryableWrite { write, guard }) = self.clients[index].again.take() {
            let what = Operation::Write { write, guard: Some(guard), again: true };
            return (what, Some(self.build_write(write, own, shared, Some(guard), None)));
        }
        if self.rng.chance(0.4) {
            let key = if self.rng.chance(0.3) { own } else { shared };
            return (Operation::Read { key }, None);
        }
        if self.rng.chance(0.02) {
            let revision = Revision(self.rng.below(self.model.revision().0 + 1));
            return (Operation::Compact, Some(Command::Compact { space: SPACE, revision }));
        }
        let guard = self.clients[index].known.filter(|_| self.rng.chance(0.5));
        // Make some writes conditional on the leader's term (fencing), as controllers do.
        let term = self.leader_term_of(member).filter(|_| self.rng.chance(0.3));
        (
            Operation::Write { write: number, guard, again: false },
            Some(self.build_write(number, own, shared, guard, term)),
        )
    }

    fn build_write(
        &mut self,
        write: u64,
        own: Bytes,
        shared: Bytes,
        guard: Option<Revision>,
        term: Option<Term>,
    ) -> Command {
        let mut then = vec![Op::Put { key: own.clone(), value: value_for_write(write, 0), lease: 0 }];
        then.push(if self.rng.chance(0.2) {
            Op::Delete { from: shared, to: None }
        } else {
            Op::Put { key: shared, value: value_for_write(write, self.rng.below(self.value_bytes_max)), lease: 0 }
        });
        let guard = guard.map(|revision| Compare::ModRevision { key: own, op: Cmp::Equal, revision });
        let compare = guard.into_iter().chain(term.map(|term| Compare::Term { term })).collect();
        Command::Txn(Txn { space: SPACE, compare, then, otherwise: Vec::new() })
    }

    /// Checks a member's response to a call.
    pub(super) fn handle_response(&mut self, number: u64, answer: Result<CommandOutcome, StoreError>) -> Verdict {
        if number == 0 {
            return Ok(());
        }
        let Some(call) = self.calls.remove(&number) else {
            return Err("a call is answered twice".to_owned());
        };
        self.add_to_trace(number);
        if self.verbose {
            let description = match &answer {
                Ok(CommandOutcome::Txn(outcome)) => {
                    format!("done: {}, revision {}", outcome.succeeded, outcome.revision)
                }
                Ok(CommandOutcome::Done) => "done".to_owned(),
                Err(error) => error.to_string(),
            };
            println!("{} ms: member {} answers call {number}: {description}", self.now, call.member);
        }
        self.schedule_within(self.pause_ms, Event::Client(call.client));
        let client = &mut self.clients[call.client];
        let now = self.now;
        let Some(host) = self.hosts.get_mut(&call.member) else { return Ok(()) };
        match (call.what, answer) {
            (Operation::Read { key }, Ok(_)) => {
                let Some(process) = &host.process else { return Ok(()) };
                let machine = process.replica.machine();
                let at = machine.revision(SPACE);
                let found = machine.get(SPACE, &key, None).map_err(|error| error.to_string())?;
                if key == client_key(call.client) {
                    client.known = Some(found.as_ref().map_or(Revision(0), |record| record.mod_revision));
                }
                host.read_at = now;
                self.report.reads += 1;
                if found.as_ref().map(|record| &record.value) != self.model.value_at(&key, at) {
                    return Err(format!("a read of {key:?} at revision {at} is not what was written"));
                }
                self.order.end(call.began, at, false)
            }
            (Operation::Write { write, guard, again }, Ok(CommandOutcome::Txn(outcome))) => {
                host.wrote_at = now;
                client.known = outcome.succeeded.then_some(outcome.revision);
                if outcome.succeeded {
                    self.outcomes.record_acknowledged(write, Some(outcome.revision));
                } else if guard.is_none() {
                    return Err(format!("write {write} had no condition, and it failed"));
                } else if !again {
                    self.outcomes.record_refused(write)?;
                }
                self.order.end(call.began, outcome.revision, outcome.succeeded)
            }
            (Operation::Write { write, again, .. }, Err(StoreError::NoLeader | StoreError::Superseded { .. })) => {
                client.known = None;
                if again { Ok(()) } else { self.outcomes.record_refused(write) }
            }
            (Operation::Write { write, guard, .. }, Err(StoreError::OutcomeUnknown)) => {
                client.known = None;
                client.again = guard.map(|guard| RetryableWrite { write, guard });
                client.member = None;
                Ok(())
            }
            (Operation::Compact, Ok(_) | Err(StoreError::NoLeader | StoreError::OutcomeUnknown))
            | (Operation::Read { .. }, Err(StoreError::NoLeader)) => Ok(()),
            (what, answer) => Err(format!("{what:?} is answered with {answer:?}")),
        }
    }

    /// Aborts the pending calls to a member whose process has ended.
    pub(super) fn abort_calls(&mut self, member: MemberId) {
        let lost: Vec<u64> =
            self.calls.iter().filter(|(_, call)| call.member == member).map(|(number, _)| *number).collect();
        for number in lost {
            let Some(call) = self.calls.remove(&number) else { continue };
            let client = &mut self.clients[call.client];
            client.known = None;
            if let Operation::Write { write, guard: Some(guard), .. } = call.what {
                client.again = Some(RetryableWrite { write, guard });
            }
            self.schedule_within(100, Event::Client(call.client));
        }
    }

    /// Delivers new changes to a watcher and checks them. Sometimes moves the watcher to another member instead.
    pub(super) fn step_watcher(&mut self, index: usize) -> Verdict {
        self.schedule_within(300, Event::Watcher(index));
        let leaves = self.rng.chance(0.1);
        let here = self.watchers[index]
            .at
            .filter(|(member, incarnation, _)| !leaves && self.running_host(*member, *incarnation).is_some());
        let Some((member, incarnation, position)) = here else { return self.resume_watch(index) };
        let Some(process) = self.hosts.get(&member).and_then(|host| host.process.as_ref()) else { return Ok(()) };
        let reported = process.change_log.since(position);
        self.watchers[index].at = Some((member, incarnation, position + reported.len()));
        let next = &mut self.watchers[index].next;
        for (revision, changes) in reported {
            // A lagging member may report revisions that the watcher has already seen, so skip them.
            if revision >= *next {
                watches::check(&self.model, *next, revision, &changes)?;
                *next = revision.next();
                self.report.watched_revisions += 1;
            }
        }
        Ok(())
    }

    /// Resumes a watcher at a random member. If that member's history is compacted, the watcher starts with a list.
    fn resume_watch(&mut self, index: usize) -> Verdict {
        let member = self.random_running_host();
        let Some((member, host)) = member.and_then(|id| Some((id, self.hosts.get(&id)?))) else { return Ok(()) };
        let Some(process) = &host.process else { return Ok(()) };
        let machine = process.replica.machine();
        let watcher = &mut self.watchers[index];
        watcher.at = Some((member, host.incarnation, process.change_log.len()));
        let now = machine.revision(SPACE);
        match machine.history(SPACE, watcher.next) {
            Ok(missed) => {
                for of_one in missed.chunk_by(|one, next| one.revision == next.revision) {
                    watches::check(&self.model, watcher.next, of_one[0].revision, of_one)?;
                    watcher.next = watcher.next.next();
                    self.report.watched_revisions += 1;
                }
                Ok(())
            }
            // The watcher is new or its revision is compacted: list everything, and watch from there.
            Err(StoreError::Compacted { .. }) => {
                watcher.next = now.next();
                reads::check(&self.model, machine, now)
            }
            Err(error) => Err(format!("a watcher is refused: {error}")),
        }
    }
}
