//! Priority and fairness: limits the number of concurrent requests. FlowSchemas assign them to priority levels, and each
//! level has its share of the seats. A request without a free seat waits in a queue, or gets 429.
//!
//! ```text
//!  long-running (watch, log, exec, attach, portforward, proxy): not counted        level `exempt`: not counted
//!  request --schemas--> (level, flow) --seats--> worked on | waits for its flow's turn | 429
//! ```
//!
//! Source: kube-apiserver, API Priority and Fairness. knarr differs in two ways: each flow has its own queue instead of
//! sharing queues with other flows, and a list request uses one seat, whatever its size.

mod schemas;
mod seats;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderName, HeaderValue};
use knarr_authz::Attributes;
use knarr_base::User;
use knarr_base::limits::UNREAD_RESPONSE_BYTES_MAX;
use knarr_machinery::Status;
use knarr_store::{Store, StoreError};

use crate::limits::shares::wait_unless_stalled;
use schemas::FlowSchemaTable;
use seats::{Seat, SeatOutcome, Seats};

const SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The uids of a FlowSchema and its priority level.
type Uids = (HeaderValue, HeaderValue);

/// The flow control limits of a server.
#[derive(Clone, Copy, Debug)]
pub struct FlowLimits {
    /// Maximum number of concurrent requests, which the priority levels share.
    pub seats: usize,
    /// How long a request waits in a stalled queue before it is rejected.
    pub wait: Duration,
    /// Maximum total bytes of large responses that clients have not read yet.
    pub unread_bytes: usize,
    /// Maximum concurrent requests of one user. This limit leaves seats for other users of the priority level.
    pub requests: u32,
    /// Maximum total bytes of one user's large request bodies.
    pub body_bytes: u32,
    /// Maximum connections per client.
    pub connections: usize,
    /// Maximum open watches, logs and proxied requests per client.
    pub streams: usize,
    /// Maximum requests per second per client.
    pub rate: u32,
    /// Additional requests that a client may send after a pause.
    pub burst: u32,
}

impl Default for FlowLimits {
    fn default() -> Self {
        Self {
            // Allow high concurrency, because concurrent writes share an fsync.
            seats: 1_800,
            wait: Duration::from_millis(750),
            unread_bytes: UNREAD_RESPONSE_BYTES_MAX,
            requests: 500,
            body_bytes: 128 << 20,
            connections: 10_000,
            streams: 10_000,
            rate: 10_000,
            burst: 50_000,
        }
    }
}

pub struct FlowControl {
    pub(crate) limits: FlowLimits,
    table: Arc<ArcSwap<FlowSchemaTable>>,
    seats: Arc<Seats>,
    reads: Arc<AtomicUsize>,
    writes: Arc<AtomicUsize>,
}

/// A seat for one request. Dropping it releases the seat.
pub struct Permit {
    _seat: Option<Seat>,
    _counted: Option<InFlightGuard>,
    uids: Option<Uids>,
}

impl Permit {
    /// Adds the response headers that name the matching schema and level.
    pub fn add_headers(&self, headers: &mut HeaderMap) {
        if let Some((schema, level)) = self.uids.as_ref().filter(|(schema, _)| !schema.is_empty()) {
            headers.insert(SCHEMA_UID, schema.clone());
            headers.insert(LEVEL_UID, level.clone());
        }
    }
}

/// Counts a request as in flight until dropped.
struct InFlightGuard(Arc<AtomicUsize>);

impl InFlightGuard {
    fn increment(counter: &Arc<AtomicUsize>) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter.clone())
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl FlowControl {
    /// Starts flow control, which tracks the FlowSchemas and priority levels in the store.
    pub fn new(limits: FlowLimits, store: &Arc<dyn Store>) -> Result<Self, StoreError> {
        let seats = Arc::new(Seats::new(limits.seats));
        let table = schemas::sync_from_store(store, seats.clone())?;
        Ok(Self { limits, table, seats, reads: Arc::default(), writes: Arc::default() })
    }

    pub fn request_seat(
        self: &Arc<Self>,
        user: &User,
        attributes: &Attributes<'_>,
        mutating: bool,
        long_running: bool,
    ) -> SeatRequest {
        let outcome = (!long_running).then(|| {
            let table = self.table.load();
            let class = table.classify(user, attributes);
            let outcome = self.seats.request(class.level, &class.flow);
            let full = matches!(outcome, SeatOutcome::Waits(_) | SeatOutcome::Refused).then(|| class.level.clone());
            (class.uids.clone(), outcome, full)
        });
        SeatRequest { flow: self.clone(), outcome, mutating }
    }

    /// Appends the flow control metrics.
    pub fn write_metrics(&self, out: &mut String) {
        use std::fmt::Write as _;
        crate::metrics::write_header(out, "apiserver_current_inflight_requests", "gauge", "Requests in work.");
        // Writing to a String cannot fail.
        for (kind, count) in [("readOnly", &self.reads), ("mutating", &self.writes)] {
            let count = count.load(Ordering::Relaxed);
            let _ = writeln!(out, "apiserver_current_inflight_requests{{request_kind=\"{kind}\"}} {count}");
        }
        self.seats.write_metrics(out);
    }
}

/// A request that has asked for a seat.
pub struct SeatRequest {
    flow: Arc<FlowControl>,
    /// None for a long-running request. If the priority level had no free seat, the last element is the level's name.
    outcome: Option<(Uids, SeatOutcome, Option<Arc<str>>)>,
    mutating: bool,
}

impl SeatRequest {
    /// Waits for the seat. Errors: 429 if the level accepts no more requests, or if its queues do not move.
    pub async fn acquire(self) -> Result<Permit, Status> {
        let Self { flow, outcome, mutating } = self;
        let Some((uids, outcome, level)) = outcome else {
            return Ok(Permit { _seat: None, _counted: None, uids: None });
        };
        let level = level.as_deref().unwrap_or_default();
        let seat = match outcome {
            SeatOutcome::Exempt => None,
            SeatOutcome::Taken(seat) => Some(seat),
            SeatOutcome::Refused => return Err(too_many_requests(level)),
            SeatOutcome::Waits(turn) => {
                match wait_unless_stalled(flow.limits.wait, || flow.seats.dequeued_count(level), turn).await {
                    Some(Ok(seat)) => Some(seat),
                    Some(Err(_)) | None => {
                        flow.seats.count_timeout();
                        return Err(too_many_requests(level));
                    }
                }
            }
        };
        let counted = InFlightGuard::increment(if mutating { &flow.writes } else { &flow.reads });
        Ok(Permit { _seat: seat, _counted: Some(counted), uids: Some(uids) })
    }
}

fn too_many_requests(level: &str) -> Status {
    let message =
        format!("too many requests, please try again later: all seats of the priority level {level} are taken");
    Status::too_many_requests(message, 1)
}
