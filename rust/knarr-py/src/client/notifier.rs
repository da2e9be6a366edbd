//! Tells an event loop that a view has changed, with few wake-ups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use knarr_client::Observer;
use knarr_view::Feed;
use parking_lot::Mutex;
use pyo3::prelude::*;

use crate::client::completions::{Item, Queue};

/// The minimum interval between change notifications. The first is sent at once, so only bursts are delayed.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
/// For changes that are not urgent, each object in the view adds this much to the interval, because a large view
/// changes all the time.
const INTERVAL_PER_OBJECT: Duration = Duration::from_micros(25);
const INTERVAL_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Throttle {
    pending: Arc<AtomicBool>,
    /// When the latest notification was sent, or is scheduled to be.
    last: Mutex<Option<Instant>>,
}

/// Passes notifications to the event loop. Notifications that arrive before the loop runs are combined into one.
pub struct Notifier {
    queue: Arc<Queue>,
    callback: Arc<Py<PyAny>>,
    feed: Arc<Feed>,
    urgent: Throttle,
    lazy: Throttle,
}

impl Notifier {
    pub fn new(queue: Arc<Queue>, callback: Py<PyAny>, feed: Arc<Feed>) -> Self {
        Self { queue, callback: Arc::new(callback), feed, urgent: Throttle::default(), lazy: Throttle::default() }
    }

    fn item(&self, event: &'static str, reason: &str, pending: Option<Arc<AtomicBool>>) -> Item {
        Item::Notification { callback: self.callback.clone(), event, reason: reason.into(), pending }
    }

    fn choose_throttle(&self) -> (&Throttle, Duration) {
        let view = self.feed.view();
        let interval = INTERVAL_PER_OBJECT.mul_f64(view.len() as f64).min(INTERVAL_MAX);
        if interval <= INTERVAL_MIN || view.has_urgent_changes() {
            return (&self.urgent, INTERVAL_MIN);
        }
        (&self.lazy, interval)
    }
}

impl Observer for Notifier {
    fn changed(&self) {
        let (throttle, interval) = self.choose_throttle();
        if throttle.pending.swap(true, Ordering::AcqRel) {
            return;
        }
        let item = self.item("changed", "", Some(throttle.pending.clone()));
        let now = Instant::now();
        let due = throttle.last.lock().map_or(now, |last| (last + interval).max(now));
        *throttle.last.lock() = Some(due);
        if due == now {
            self.queue.push(item);
            return;
        }
        let queue = self.queue.clone();
        tokio::spawn(async move {
            tokio::time::sleep_until(due.into()).await;
            queue.push(item);
        });
    }

    fn synced(&self) {
        self.queue.push(self.item("synced", "", None));
    }

    fn failed(&self, why: &str) {
        self.queue.push(self.item("failed", why, None));
    }
}
