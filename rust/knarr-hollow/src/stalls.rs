//! Measures how late this process runs its timers. Timers are late when the process has too much work or too little CPU
//! time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::AbortHandle;

const TICK_INTERVAL: Duration = Duration::from_millis(50);

struct Ticks {
    last: Instant,
    longest_stall: Duration,
}

impl Ticks {
    fn longest_stall_until(&self, now: Instant) -> Duration {
        self.longest_stall.max(now.saturating_duration_since(self.last + TICK_INTERVAL))
    }
}

/// Measures the delays of a repeating timer. Dropping the meter stops the timer.
pub struct StallMeter {
    ticks: Arc<Mutex<Ticks>>,
    task: AbortHandle,
}

impl Drop for StallMeter {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl StallMeter {
    /// Starts measuring. Must be called inside a tokio runtime.
    pub fn start() -> Self {
        let ticks = Arc::new(Mutex::new(Ticks { last: Instant::now(), longest_stall: Duration::ZERO }));
        let own = ticks.clone();
        let task = tokio::spawn(async move {
            loop {
                tokio::time::sleep(TICK_INTERVAL).await;
                let now = Instant::now();
                let mut ticks = own.lock();
                *ticks = Ticks { last: now, longest_stall: ticks.longest_stall_until(now) };
            }
        });
        Self { ticks, task: task.abort_handle() }
    }

    /// The longest delay so far, including one that has not ended.
    pub fn longest_stall(&self) -> Duration {
        self.ticks.lock().longest_stall_until(Instant::now())
    }
}
