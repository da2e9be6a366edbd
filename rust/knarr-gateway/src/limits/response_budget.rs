//! Limits the memory of large responses that clients have not read yet, and the time that clients get to read them.
//!
//! Without this, a client could request large lists, read none of them, and keep each in memory as long as its
//! connection lasts. So these responses share a budget, and each user gets at most a quarter of it. If a client has not
//! read its response when the request times out, the response is dropped and the stream is aborted.

use std::time::Duration;

use knarr_machinery::Status;

use crate::limits::shares::{FairSharePool, Reservation};
use crate::wire::body::{BudgetedBody, ReplyBody};
use crate::wire::reply::{self, Reply};

/// Responses up to this size bypass the budget, because connection buffers use as much memory anyway.
const SMALL_BYTES: usize = 64 << 10;
/// The unit in which the budget is counted.
const UNIT_BYTES: usize = 4 << 10;

/// This many users can use their whole share of the budget at once.
const SHARES: u32 = 4;

/// A server's memory budget for unread responses.
pub struct ResponseBudget {
    budget: FairSharePool,
    units_max: u32,
    /// How long a response waits for budget while no other response makes progress.
    wait: Duration,
    /// How long a client may take to read a response.
    limit: Duration,
}

impl ResponseBudget {
    pub fn new(bytes_max: usize, wait: Duration, limit: Duration) -> Self {
        let units_max = u32::try_from(bytes_max / UNIT_BYTES).unwrap_or(u32::MAX).max(SHARES);
        Self { budget: FairSharePool::new(units_max, units_max / SHARES), units_max, wait, limit }
    }

    /// Charges a response to the budget until the client has read it. Returns 429 instead if no budget frees up in
    /// time. A write gets 504, because it has already been processed and the client must not retry it.
    pub async fn charge_response(&self, user: &str, mutating: bool, reply: Reply) -> Reply {
        let Some(units) = self.units_needed(&reply) else { return reply };
        match Box::pin(self.budget.reserve_unless_stalled(user, units, self.wait)).await {
            Some(reservation) => self.attach_reservation(reply, reservation),
            None if mutating => {
                reply::rejection(&Status::timeout("the request was processed, but too many responses are unread"))
            }
            None => self.budget_exceeded_reply(),
        }
    }

    /// Like `charge_response`, for a read. If the budget is full, the response does not wait in memory. It is dropped,
    /// and built again when there is space.
    pub async fn build_within_budget<F: Future<Output = Reply>>(&self, user: &str, build: impl Fn() -> F) -> Reply {
        let reply = build().await;
        let Some(units) = self.units_needed(&reply) else { return reply };
        if let Some(reservation) = self.budget.try_reserve(user, units) {
            return self.attach_reservation(reply, reservation);
        }
        drop(reply);
        let Some(reservation) = self.budget.reserve_unless_stalled(user, units, self.wait).await else {
            return self.budget_exceeded_reply();
        };
        let reply = build().await;
        // Accept a rebuilt response of up to twice the reserved size. Otherwise a growing list might never fit.
        if self.units_needed(&reply).unwrap_or(0) as usize > 2 * reservation.units() {
            self.budget_exceeded_reply()
        } else {
            self.attach_reservation(reply, reservation)
        }
    }

    /// The budget units that a response needs, capped to leave a share for other users. None for a small response.
    fn units_needed(&self, reply: &Reply) -> Option<u32> {
        let bytes = reply.body().memory_bytes();
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        (bytes > SMALL_BYTES).then(|| units.min(self.units_max - self.units_max / SHARES))
    }

    fn attach_reservation(&self, reply: Reply, reservation: Reservation) -> Reply {
        reply.map(|body| ReplyBody::Budgeted(BudgetedBody::new(body, reservation, self.limit)))
    }

    /// Bytes of unread responses, for /metrics.
    pub fn used_bytes(&self) -> usize {
        (self.units_max as usize - self.budget.available()) * UNIT_BYTES
    }

    fn budget_exceeded_reply(&self) -> Reply {
        let all = self.units_max as usize * UNIT_BYTES;
        let message = format!(
            "the limit of unread responses is reached: {} bytes for one user, {all} for all",
            all / SHARES as usize
        );
        reply::rejection(&Status::too_many_requests(message, 1))
    }
}
