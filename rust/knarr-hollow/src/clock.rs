//! The time of the hollow nodes, which a test can move forward. Every simulated delay is a timer of this clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use knarr_base::WallTime;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct Clock {
    /// How far this clock is ahead of the system's.
    offset: watch::Sender<Duration>,
}

impl Clock {
    pub fn advance(&self, by: Duration) {
        self.offset.send_modify(|offset| *offset = offset.saturating_add(by));
    }

    pub fn now(&self) -> Instant {
        Instant::now() + *self.offset.borrow()
    }

    pub fn wall_time(&self) -> WallTime {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(i64::try_from(now.saturating_add(*self.offset.borrow()).as_micros()).unwrap_or(0))
    }

    /// Waits for `delay`, counted from this call. Moving the clock forward shortens the wait.
    pub fn sleep(&self, delay: Duration) -> impl Future<Output = ()> + use<> {
        let began = Instant::now();
        let mut offset = self.offset.subscribe();
        let first_offset = *offset.borrow();
        async move {
            loop {
                let skipped = offset.borrow_and_update().saturating_sub(first_offset);
                let left = delay.saturating_sub(skipped).saturating_sub(began.elapsed());
                if left.is_zero() || !matches!(tokio::time::timeout(left, offset.changed()).await, Ok(Ok(()))) {
                    return;
                }
            }
        }
    }
}
