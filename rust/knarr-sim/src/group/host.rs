//! A host of the simulated group: a disk and, while its process runs, a member. The member is driven in the same way as
//! in `knarr-io`.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Disk, DiskErrorKind, File, MemberId, Net, Revision, SeededRng};
use knarr_raft::{Change as MemberChange, Identity, ReceivedSnapshot, Snapshot, snapshot};
use knarr_replica::{FatalError, OpenError, Options, Replica, supported_level};
use knarr_store::{Change, Command, CommandOutcome, KeySpace, Sink, SnapshotPin, StoreError, encode_command};
use parking_lot::Mutex;

use crate::disk::SimDisk;

/// An input of a process. It comes from other members, from clients, or from the process's own threads.
pub(super) enum ProcessInput {
    /// The given number of ticks has passed.
    Tick(u64),
    Message(Bytes),
    /// A received snapshot: the Raft message that offers it, the snapshot itself, and the id of its transfer.
    Snapshot(Bytes, ReceivedSnapshot, u64),
    /// A member has connected, and supports this feature level.
    Level(MemberId, u32),
    FinishUpgrade,
    Disconnected(MemberId),
    Unreachable(MemberId),
    Sent(MemberId, bool),
    Change(MemberChange),
    TransferLeadership,
    Read(u64),
    Submit(u64, Vec<u8>),
    /// A snapshot write has ended. The last field is the size of the durable file, or None if the disk is full.
    Written(Snapshot, SnapshotPin, Option<u64>),
}

/// Why a process ended.
#[derive(Debug)]
pub(super) enum ProcessExit {
    /// Expected: a power loss, a kill, a full disk, or a necessary restart.
    Planned,
    /// The process ended because of a bug.
    Broken(String),
}

/// A message from a process. It was sent `after_ms` milliseconds after the process woke up.
pub(super) struct OutgoingMessage {
    pub to: MemberId,
    pub message: Bytes,
    /// The snapshot file that is sent before the message.
    pub file: Option<Vec<u8>>,
    pub after_ms: u64,
}

/// The output of one step of a process.
#[derive(Default)]
pub(super) struct StepOutput {
    pub outgoing: Vec<OutgoingMessage>,
    pub answers: Vec<(u64, Result<CommandOutcome, StoreError>)>,
    /// Transfers whose snapshots were processed.
    pub processed_transfers: Vec<u64>,
    /// Whether the process started a snapshot.
    pub started_snapshot: bool,
}

/// Records what a member reports to its watchers.
#[derive(Default)]
pub(super) struct ChangeLog(Mutex<Vec<(Revision, Vec<Change>)>>);

impl ChangeLog {
    pub fn len(&self) -> usize {
        self.0.lock().len()
    }

    pub fn since(&self, position: usize) -> Vec<(Revision, Vec<Change>)> {
        self.0.lock()[position..].to_vec()
    }
}

impl Sink for ChangeLog {
    fn changes(&self, space: KeySpace, revision: Revision, changes: &[Change]) {
        if space == KeySpace::Cluster {
            self.0.lock().push((revision, changes.to_vec()));
        }
    }
}

/// A running process.
pub(super) struct Process {
    pub replica: Replica<u64>,
    pub inbox: Vec<ProcessInput>,
    /// Whether a wake-up is already scheduled.
    pub woken: bool,
    pub busy_until: u64,
    pub change_log: Arc<ChangeLog>,
    /// The number of revisions in `change_log` that have been checked.
    pub checked_revisions: usize,
    /// The snapshot that the simulated maintenance thread has to write.
    pub pending_snapshot: Option<(Snapshot, SnapshotPin)>,
}

pub(super) struct Host {
    pub id: MemberId,
    pub disk: SimDisk,
    pub options: Options,
    pub rng: SeededRng,
    pub process: Option<Process>,
    /// The number of processes that this host has started.
    pub incarnation: u64,
    /// The duration of a tick on this host's clock.
    pub tick_ms: u64,
    /// Whether the host is switched off for good, as after its removal from the group.
    pub gone: bool,
    /// Whether the next failure is a power loss. If false, only the process is killed.
    pub loses_power: bool,
    /// The times of the last successful write and read.
    pub wrote_at: u64,
    pub read_at: u64,
}

/// The interface through which a process sends messages to the network.
struct Outbox<'a> {
    disk: &'a SimDisk,
    outgoing: Vec<OutgoingMessage>,
}

impl Net for Outbox<'_> {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.outgoing.push(OutgoingMessage { to, message: message.into(), file: None, after_ms: self.disk.spent_ms() });
    }

    fn send_file(&mut self, to: MemberId, message: Vec<u8>, file: Box<dyn File>) {
        let mut bytes = vec![0; file.len().unwrap_or(0) as usize];
        let read = file.read_at(0, &mut bytes).unwrap_or(0);
        bytes.truncate(read);
        self.outgoing.push(OutgoingMessage {
            to,
            message: message.into(),
            file: Some(bytes),
            after_ms: self.disk.spent_ms(),
        });
    }
}

impl Host {
    pub fn new(identity: Identity, mut options: Options, tick_ms: u64, root: &SeededRng) -> Self {
        let id = identity.id;
        let rng = root.child(&format!("host {id}"));
        options.raft.identity = identity;
        Self {
            id,
            disk: SimDisk::new(rng.child("disk")),
            options,
            rng,
            process: None,
            incarnation: 0,
            tick_ms,
            gone: false,
            loses_power: false,
            wrote_at: 0,
            read_at: 0,
        }
    }

    /// Starts a new process, which opens the member's directory.
    pub fn start(&mut self) -> Result<(), ProcessExit> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.process_handle());
        let rng = Box::new(self.rng.child(&format!("life {}", self.incarnation)));
        let replica = Replica::open(disk, self.options.clone(), rng).map_err(exit_for_open_error)?;
        let change_log = Arc::new(ChangeLog::default());
        replica.machine().subscribe(change_log.clone());
        self.process = Some(Process {
            replica,
            inbox: Vec::new(),
            woken: false,
            busy_until: 0,
            change_log,
            checked_revisions: 0,
            pending_snapshot: None,
        });
        Ok(())
    }

    /// Handles the inputs in the inbox, in the same order as the driver in `knarr-io`.
    pub fn process_inbox(&mut self) -> Result<StepOutput, ProcessExit> {
        let Some(process) = &mut self.process else { return Ok(StepOutput::default()) };
        process.woken = false;
        let (mut step_output, mut reads, mut written, mut commands) =
            (StepOutput::default(), Vec::new(), None, Vec::new());
        for input in std::mem::take(&mut process.inbox) {
            match input {
                ProcessInput::Tick(passed) => process.replica.tick(passed),
                ProcessInput::Message(message) => {
                    process
                        .replica
                        .step(message)
                        .map_err(|error| ProcessExit::Broken(format!("a message came as {error}")))?;
                }
                ProcessInput::Snapshot(message, received, transfer) => {
                    let taken = process.replica.receive_snapshot(message, received);
                    taken.map_err(|error| ProcessExit::Broken(format!("a snapshot's message came as {error}")))?;
                    step_output.processed_transfers.push(transfer);
                }
                ProcessInput::Level(member, level) => process.replica.record_level(member, level),
                ProcessInput::FinishUpgrade => {
                    let raise = supported_level(&process.replica.members()).map(|level| Command::Level { level });
                    // Nobody waits for the result of call 0.
                    commands.extend(raise.and_then(|raise| encode_command(&raise).ok()).map(|raise| (0, raise)));
                }
                ProcessInput::Disconnected(member) => process.replica.report_disconnect(member),
                ProcessInput::Unreachable(member) => process.replica.report_unreachable(member),
                ProcessInput::Sent(member, whole) => process.replica.report_snapshot(member, whole),
                ProcessInput::Change(change) => {
                    let _ = process.replica.propose_change(&change); // the caller retries
                }
                ProcessInput::TransferLeadership => {
                    process.replica.transfer_leadership();
                }
                ProcessInput::Read(call) => reads.push(call),
                ProcessInput::Submit(call, command) => commands.push((call, command)),
                ProcessInput::Written(snapshot, pin, bytes) => written = Some((snapshot, pin, bytes)),
            }
        }
        reads.into_iter().for_each(|call| process.replica.read(call));
        let mut net = Outbox { disk: &self.disk, outgoing: Vec::new() };
        let mut work = |replica: &mut Replica<u64>| {
            let output = replica.process_ready(&mut net).map_err(exit_for_fatal_error)?;
            step_output.answers.extend(output.answers);
            if output.gap { Err(ProcessExit::Planned) } else { Ok(()) }
        };
        // Every eighth call simulates a Lease renewal, which may be deferred.
        let can_wait = commands.iter().all(|(call, _)| call % 8 == 7);
        for (call, command) in commands {
            if process.replica.submit(command, Some(call)) {
                work(&mut process.replica)?;
            }
        }
        if can_wait {
            process.replica.flush_deferrable();
        }
        work(&mut process.replica)?;
        step_output.outgoing = net.outgoing;
        if let Some((snapshot, pin, bytes)) = written {
            process.replica.end_snapshot(&snapshot, pin, bytes).map_err(exit_for_fatal_error)?;
        }
        if let Some(begun) = process.replica.begin_snapshot(false) {
            process.pending_snapshot = Some(begun);
            step_output.started_snapshot = true;
        }
        Ok(step_output)
    }

    /// Writes the snapshot, as the maintenance thread would.
    pub fn write_snapshot(&mut self) -> Result<(), ProcessExit> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let Some((snapshot, pin)) = process.pending_snapshot.take() else { return Ok(()) };
        let bytes = match knarr_replica::write_snapshot(&self.disk, process.replica.machine(), &snapshot, &pin) {
            Err(error) if error.kind == DiskErrorKind::Full => {
                snapshot::discard_unfinished(&self.disk).map_err(|error| exit_for_disk_error(&error))?;
                None
            }
            written => Some(written.map_err(|error| exit_for_disk_error(&error))?),
        };
        process.inbox.push(ProcessInput::Written(snapshot, pin, bytes));
        Ok(())
    }

    /// Maintains the store's history and prepares a spare log segment, as the maintenance thread would.
    pub fn maintain(&mut self) -> Result<(), ProcessExit> {
        let Some(process) = &self.process else { return Ok(()) };
        let machine = process.replica.machine();
        let settled = machine.revision(KeySpace::Cluster);
        machine.maintain(|_| settled);
        match process.replica.group().spare_segment_job()() {
            Err(error) if error.kind != DiskErrorKind::Full => Err(exit_for_disk_error(&error)),
            _ => Ok(()),
        }
    }
}

fn exit_for_disk_error(error: &knarr_base::DiskError) -> ProcessExit {
    match error.kind {
        DiskErrorKind::PowerLost | DiskErrorKind::Full => ProcessExit::Planned,
        _ => ProcessExit::Broken(error.to_string()),
    }
}

fn exit_for_fatal_error(fatal: FatalError) -> ProcessExit {
    match fatal {
        FatalError::Disk(error) => exit_for_disk_error(&error.0),
        other => ProcessExit::Broken(other.to_string()),
    }
}

fn exit_for_open_error(error: OpenError) -> ProcessExit {
    match error {
        OpenError::Log(knarr_raft::OpenError::Disk(error)) => exit_for_disk_error(&error),
        other => ProcessExit::Broken(format!("does not come up: {other}")),
    }
}
