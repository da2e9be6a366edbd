//! Linearizable reads, in batches. A member sends a ReadIndex request to the leader. The leader first has a majority
//! confirm that it still leads. Then it returns the index that the member must have applied before reading. Reads that
//! arrive while a request is in flight wait for the next request.

use knarr_base::LogIndex;
use knarr_base::limits::REQUEST_TIMEOUT_TICKS;
use knarr_raft::Group;
use knarr_store::StoreError;

/// Ticks after which an unanswered request is repeated. A newly elected leader does not answer such requests at first.
const RESEND_TICKS: u64 = 2;

struct PendingRead<R> {
    reply: R,
    arrived_at: u64,
}

impl<R> PendingRead<R> {
    fn is_expired(&self, now: u64) -> bool {
        now - self.arrived_at >= REQUEST_TIMEOUT_TICKS
    }
}

/// Reads whose ReadIndex request is in flight.
struct UnconfirmedBatch<R> {
    /// The number of the batch's first request. A response to this or any later request confirms the batch.
    first_context: u64,
    sent_at: u64,
    reads: Vec<PendingRead<R>>,
}

/// Reads that wait until the log is applied up to `index`.
struct ConfirmedBatch<R> {
    index: LogIndex,
    reads: Vec<PendingRead<R>>,
}

pub(crate) struct ReadIndexQueue<R> {
    /// The reads that wait for the next request.
    queued: Vec<PendingRead<R>>,
    unconfirmed: Option<UnconfirmedBatch<R>>,
    confirmed: Vec<ConfirmedBatch<R>>,
    /// The number of the last request.
    context: u64,
}

impl<R> ReadIndexQueue<R> {
    pub fn new() -> Self {
        Self { queued: Vec::new(), unconfirmed: None, confirmed: Vec::new(), context: 0 }
    }

    pub fn add(&mut self, now: u64, reply: R) {
        self.queued.push(PendingRead { reply, arrived_at: now });
    }

    /// Sends a ReadIndex request if one is due.
    pub fn send_request(&mut self, group: &mut Group, now: u64) {
        match &mut self.unconfirmed {
            Some(batch) if now - batch.sent_at >= RESEND_TICKS => batch.sent_at = now,
            None if !self.queued.is_empty() => {
                let reads = std::mem::take(&mut self.queued);
                self.unconfirmed = Some(UnconfirmedBatch { first_context: self.context + 1, sent_at: now, reads });
            }
            _ => return,
        }
        self.context += 1;
        group.request_read_index(self.context);
    }

    /// Records the leader's response to a request.
    pub fn confirm(&mut self, context: u64, index: LogIndex) {
        if let Some(batch) = self.unconfirmed.take_if(|batch| context >= batch.first_context) {
            self.confirmed.push(ConfirmedBatch { index, reads: batch.reads });
        }
    }

    /// Removes and returns the reads that may be answered at `applied`, and those that timed out.
    pub fn take_finished(&mut self, applied: LogIndex, now: u64) -> Vec<(R, Result<(), StoreError>)> {
        let ready = self.confirmed.extract_if(.., |batch| batch.index <= applied);
        let mut out: Vec<_> = ready.flat_map(|batch| batch.reads).map(|read| (read.reply, Ok(()))).collect();
        let time_out = |read: PendingRead<R>| (read.reply, Err(StoreError::NoLeader));
        // Confirmed reads can time out too, because a member that was cut off receives no further entries.
        for batch in &mut self.confirmed {
            out.extend(batch.reads.extract_if(.., |read| read.is_expired(now)).map(time_out));
        }
        self.confirmed.retain(|batch| !batch.reads.is_empty());
        let oldest_sent = self.unconfirmed.as_ref().and_then(|batch| batch.reads.first());
        if self.queued.first().into_iter().chain(oldest_sent).any(|read| read.is_expired(now)) {
            let mut reads = self.unconfirmed.take().map_or_default(|batch| batch.reads);
            reads.append(&mut self.queued);
            out.extend(reads.extract_if(.., |read| read.is_expired(now)).map(time_out));
            self.queued = reads;
        }
        out
    }

    pub fn is_empty(&self) -> bool {
        self.queued.is_empty() && self.unconfirmed.is_none() && self.confirmed.is_empty()
    }
}
