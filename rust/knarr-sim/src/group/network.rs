//! The simulated network between hosts. Messages may be lost, reordered or repeated. It also carries snapshot files.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use knarr_base::{Disk, MemberId, Rng, SeededRng};
use knarr_raft::{OpenError, SnapshotPiece, SnapshotReceiver};

use super::{Event, GroupSimulation, ProcessInput};
use crate::invariants::Verdict;

/// The links between hosts, each with a state per direction.
#[derive(Default)]
pub(super) struct Network {
    rng: SeededRng,
    loss: f64,
    repeat: f64,
    /// The fraction of messages that are delayed so much that later messages overtake them.
    late: f64,
    delay_ms: u64,
    /// Links that are cut until the given time.
    cut: BTreeMap<(MemberId, MemberId), u64>,
}

impl Network {
    pub fn new(mut rng: SeededRng) -> Self {
        let mut some = |most: f64| if rng.chance(0.5) { 0.0 } else { most * rng.below(100) as f64 / 100.0 };
        let (loss, repeat, late) = (some(0.2), some(0.2), some(0.1));
        let delay_ms = 1 + rng.below(20);
        Self { rng, loss, repeat, late, delay_ms, cut: BTreeMap::new() }
    }

    /// Restores all links. From then on, no message is lost or duplicated.
    pub fn heal(&mut self) {
        (self.loss, self.repeat, self.late, self.delay_ms) = (0.0, 0.0, 0.0, 2);
        self.cut.clear();
    }

    /// Drops all messages from `from` to `to` until the time `until`.
    pub fn cut(&mut self, from: MemberId, to: MemberId, until: u64) {
        self.cut.insert((from, to), until);
    }

    pub fn is_cut(&self, from: MemberId, to: MemberId, now: u64) -> bool {
        self.cut.get(&(from, to)).is_some_and(|until| now < *until)
    }

    /// Returns the arrival times of a message that is sent at `now`. It may arrive once, several times, or never.
    pub fn arrival_times(&mut self, from: MemberId, to: MemberId, now: u64) -> Vec<u64> {
        let mut arrivals = Vec::new();
        if self.is_cut(from, to, now) || self.rng.chance(self.loss) {
            return arrivals;
        }
        loop {
            let late = if self.rng.chance(self.late) { self.rng.below(3_000) } else { 0 };
            arrivals.push(now + 1 + self.rng.below(self.delay_ms) + late);
            if !self.rng.chance(self.repeat) {
                return arrivals;
            }
        }
    }
}

/// A snapshot file in transfer.
pub(super) struct SnapshotTransfer {
    pub from: MemberId,
    pub from_incarnation: u64,
    pub to: MemberId,
    /// The incarnation of the receiving process; None before the first piece.
    pub to_incarnation: Option<u64>,
    pub message: Bytes,
    pub file: Bytes,
    pub offset: usize,
    pub incoming: Option<SnapshotReceiver>,
}

impl GroupSimulation {
    /// Delivers the next piece of a snapshot file, or fails the transfer.
    pub(super) fn deliver_piece(&mut self, number: u64) -> Verdict {
        let piece_bytes = 1 + self.rng.below(20_000) as usize;
        let Some(transfer) = self.transfers.get_mut(&number) else { return Ok(()) };
        let (from, to) = (transfer.from, transfer.to);
        let cut = self.network.is_cut(from, to, self.now) || self.network.is_cut(to, from, self.now);
        let host = self.hosts.get_mut(&to).filter(|host| host.process.is_some());
        let Some(host) = host
            .filter(|host| !cut && transfer.to_incarnation.is_none_or(|incarnation| incarnation == host.incarnation))
        else {
            self.finish_transfer(number, false);
            return Ok(());
        };
        transfer.to_incarnation = Some(host.incarnation);
        let disk: Arc<dyn Disk> = Arc::new(host.disk.process_handle());
        let end = (transfer.offset + piece_bytes).min(transfer.file.len());
        let piece = SnapshotPiece { offset: transfer.offset as u64, data: transfer.file.slice(transfer.offset..end) };
        transfer.offset = end;
        let incoming = transfer.incoming.take().map_or_else(|| SnapshotReceiver::new(disk), Ok);
        let taken = incoming.and_then(|mut incoming| Ok(incoming.write_piece(&piece)?.then_some(incoming)));
        match taken {
            Ok(Some(incoming)) if end < transfer.file.len() => {
                transfer.incoming = Some(incoming);
                self.schedule_within(20, Event::Piece(number));
            }
            Ok(Some(incoming)) => match incoming.finish() {
                Ok(received) => {
                    let message = transfer.message.clone();
                    self.deliver(to, ProcessInput::Snapshot(message, received, number));
                    self.schedule_within(4_000, Event::TransferTimeout(number));
                }
                Err(OpenError::Disk(_)) => self.finish_transfer(number, false),
                Err(error) => return Err(format!("member {to} was sent a snapshot by {from}: {error}")),
            },
            Ok(None) | Err(_) => self.finish_transfer(number, false),
        }
        if self.hosts[&to].disk.is_off() && self.hosts[&to].process.is_some() {
            self.stop_process(to);
        }
        Ok(())
    }

    /// Ends a transfer and notifies its sender.
    pub(super) fn finish_transfer(&mut self, number: u64, whole: bool) {
        if let Some(transfer) = self.transfers.remove(&number) {
            let cut = self.network.is_cut(transfer.to, transfer.from, self.now);
            let within = if cut { 4_000 } else { 20 };
            self.schedule_within(
                within,
                Event::ArriveAtIncarnation(
                    transfer.from,
                    transfer.from_incarnation,
                    ProcessInput::Sent(transfer.to, whole && !cut),
                ),
            );
        }
    }
}
