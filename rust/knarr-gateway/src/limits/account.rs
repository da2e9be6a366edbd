//! Per-user limits on concurrent requests, body sizes, pending writes and time on the I/O threads.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, ready};
use std::time::{Duration, Instant};

use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_machinery::Status;

use crate::flow::FlowLimits;
use crate::limits::shares::{Pool, PoolPermit};

/// Maximum number of queued requests per user.
const QUEUED_MAX: usize = 2_000;
/// Maximum bytes that one user writes at once. The store writes in order, so large writes delay other users.
const WRITE_BYTES_MAX: u32 = 2 << 20;
/// Writes up to this size, such as Lease updates, bypass [`WRITE_BYTES_MAX`]. They still count against the user's limit
/// of concurrent requests.
const SMALL_WRITE_BYTES: usize = 4 << 10;
/// The CPU time that a user's requests may spend on the I/O threads before they yield.
const SLICE_NANOSECONDS: u64 = 1_000_000;
/// A single poll that takes this long marks the user as slow.
const SLOW_STEP: Duration = Duration::from_millis(10);
/// After a user is marked as slow, all of the user's requests count as expensive for this long.
const SLOW_SECONDS: u64 = 30;

/// The connections and streams that a client or a user has open.
#[derive(Default)]
pub struct OpenCounts {
    pub connections: AtomicUsize,
    pub streams: AtomicUsize,
    /// Proxied streams, which also count as connections.
    pub proxied: AtomicUsize,
}

impl OpenCounts {
    pub fn counters_with_deltas(&self, connections: u32, streams: u32) -> [(&AtomicUsize, usize); 3] {
        let (connections, streams) = (connections as usize, streams as usize);
        [(&self.connections, connections), (&self.streams, streams), (&self.proxied, connections.min(streams))]
    }
}

pub struct UserLimiter {
    /// The totals over all of the user's clients.
    pub open: OpenCounts,
    /// The rate limiter's virtual clock. Each request advances it by one interval of the allowed rate.
    pub due: AtomicU64,
    requests: Arc<Pool>,
    queued: AtomicUsize,
    body_bytes: Arc<Pool>,
    write_bytes: Arc<Pool>,
    /// Nanoseconds of computing since the user's work last yielded.
    computed: AtomicU64,
    pause: tokio::sync::Mutex<()>,
    created: Instant,
    /// The user counts as slow until this many seconds after `created`.
    slow_until: AtomicU64,
}

impl UserLimiter {
    pub fn new(limits: &FlowLimits) -> Self {
        Self {
            open: OpenCounts::default(),
            due: AtomicU64::new(0),
            requests: Pool::new(limits.requests),
            queued: AtomicUsize::new(0),
            body_bytes: Pool::new(limits.body_bytes),
            write_bytes: Pool::new(WRITE_BYTES_MAX),
            computed: AtomicU64::new(0),
            pause: tokio::sync::Mutex::new(()),
            created: Instant::now(),
            slow_until: AtomicU64::new(0),
        }
    }

    /// Counts a request and its body against the user's limits. Errors: 429 if a limit is reached, and none of the
    /// user's requests ends within `wait`.
    pub async fn begin_request(
        &self,
        body_bytes: usize,
        wait: Duration,
    ) -> Result<(PoolPermit, Option<PoolPermit>), Status> {
        let exceeded =
            |limit: String| Status::too_many_requests(format!("the limit of {limit} for one user is reached"), 1);
        let request = match self.requests.try_take(1) {
            Some(request) => request,
            None => {
                let ahead = self.queued.fetch_add(1, Ordering::Relaxed);
                let _queued = std::mem::DropGuard::new((), |()| _ = self.queued.fetch_sub(1, Ordering::Relaxed));
                let request =
                    if ahead < QUEUED_MAX { Box::pin(self.requests.take_unless_stalled(1, wait)).await } else { None };
                request.ok_or_else(|| exceeded(format!("{} requests in progress", self.requests.size())))?
            }
        };
        if body_bytes <= INLINE_BYTES_MAX {
            return Ok((request, None));
        }
        let body = Box::pin(self.body_bytes.take_unless_stalled(bytes_to_units(body_bytes), wait)).await;
        let body = body.ok_or_else(|| exceeded(format!("{} bytes of request bodies", self.body_bytes.size())))?;
        Ok((request, Some(body)))
    }

    /// Waits until the user may write an object of this size.
    pub async fn begin_write(&self, bytes: usize) -> Option<PoolPermit> {
        if bytes <= SMALL_WRITE_BYTES { None } else { Some(self.write_bytes.take(bytes_to_units(bytes)).await) }
    }

    /// Whether a recent request of the user has kept an I/O thread busy for long.
    pub fn is_slow(&self) -> bool {
        let until = self.slow_until.load(Ordering::Relaxed);
        until > 0 && self.created.elapsed().as_secs() < until
    }

    fn charge_poll_time(&self, step: Duration) {
        self.computed.fetch_add(step.as_nanos() as u64, Ordering::Relaxed);
        if step >= SLOW_STEP {
            self.slow_until.store(self.created.elapsed().as_secs() + SLOW_SECONDS, Ordering::Relaxed);
        }
    }

    /// Yields to other tasks if the user has used up a time slice.
    async fn yield_if_over_slice(&self) {
        let _first = self.pause.lock().await;
        if self.computed.load(Ordering::Relaxed) >= SLICE_NANOSECONDS {
            tokio::task::yield_now().await;
            self.computed.store(0, Ordering::Relaxed);
        }
    }
}

fn bytes_to_units(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Runs `work`, yielding whenever the user has used up a time slice. The runtime is first come, first served, so other
/// users would otherwise wait behind hundreds of this user's requests.
pub async fn run_fairly<F: Future>(account: Option<&UserLimiter>, mut work: Pin<&mut F>) -> F::Output {
    let Some(account) = account else { return work.await };
    let mut turn = None;
    std::future::poll_fn(|cx| {
        if turn.is_some() || account.computed.load(Ordering::Relaxed) >= SLICE_NANOSECONDS {
            ready!(turn.get_or_insert_with(|| Box::pin(account.yield_if_over_slice())).as_mut().poll(cx));
            turn = None;
        }
        let began = Instant::now();
        let polled: Poll<F::Output> = work.as_mut().poll(cx);
        account.charge_poll_time(began.elapsed());
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    /// The runtime has one thread. An unrelated task is queued behind 20 requests of one user, and waits for only one.
    #[tokio::test]
    async fn other_work_does_not_wait_for_all_requests_of_a_user() {
        let (account, done) = (Arc::new(UserLimiter::new(&FlowLimits::default())), Arc::new(AtomicUsize::new(0)));
        let request = |_| {
            let (account, done) = (account.clone(), done.clone());
            tokio::spawn(async move {
                let work = async {
                    std::thread::sleep(Duration::from_nanos(SLICE_NANOSECONDS));
                    done.fetch_add(1, Ordering::Relaxed)
                };
                run_fairly(Some(&account), pin!(work)).await
            })
        };
        let requests: Vec<_> = (0..20).map(request).collect();
        let seen = done.clone();
        let before_other = tokio::spawn(async move { seen.load(Ordering::Relaxed) }).await.expect("no panic");
        futures_util::future::join_all(requests).await;
        assert_eq!((before_other, done.load(Ordering::Relaxed)), (1, 20));
    }

    #[tokio::test]
    async fn a_small_write_does_not_wait_for_large_ones() {
        use futures_util::FutureExt;

        let account = UserLimiter::new(&FlowLimits::default());
        let _large = account.begin_write(WRITE_BYTES_MAX as usize).await;
        assert!(account.begin_write(SMALL_WRITE_BYTES).now_or_never().is_some());
        assert!(account.begin_write(SMALL_WRITE_BYTES + 1).now_or_never().is_none());
    }

    #[test]
    fn only_a_long_step_makes_a_user_slow() {
        let account = UserLimiter::new(&FlowLimits::default());
        (0..100).for_each(|_| account.charge_poll_time(SLOW_STEP / 2));
        assert!(!account.is_slow());
        account.charge_poll_time(SLOW_STEP);
        assert!(account.is_slow());
    }

    #[tokio::test]
    async fn a_full_queue_rejects_without_waiting() {
        let account = UserLimiter::new(&FlowLimits { requests: 1, ..FlowLimits::default() });
        let begin = || Box::pin(tokio::task::unconstrained(account.begin_request(0, Duration::from_secs(3600))));
        let mut all: Vec<_> = (0..QUEUED_MAX + 2).map(|_| begin()).collect();
        let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
        let polled: Vec<_> = all.iter_mut().map(|request| request.as_mut().poll(&mut cx)).collect();
        assert!(matches!(polled[0], Poll::Ready(Ok(_))) && polled[1..=QUEUED_MAX].iter().all(Poll::is_pending));
        assert!(matches!(&polled[QUEUED_MAX + 1], Poll::Ready(Err(status)) if status.code == 429));
    }
}
