//! Opens many watches at a given rate, and keeps them open until the set of watches is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use knarr_client::Client;
use tokio::task::{AbortHandle, JoinSet};

use crate::Template;
use crate::sample::Sample;
use crate::watch::{NullListener, Watch, WatchStats};

/// Maximum number of watches that are opened at the same time.
const CONCURRENCY_MAX: usize = 256;

/// A set of watches, which stay open until it is dropped.
pub struct Watches {
    stats: Arc<WatchStats>,
    begun: Arc<AtomicUsize>,
    task: AbortHandle,
}

impl Drop for Watches {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl Watches {
    pub fn cancel(&self) {
        self.task.abort();
    }

    /// Opens `count` watches, `rate` per second, on `paths` round-robin. Must be called inside a tokio runtime.
    pub fn new(client: Client, paths: &[Template], count: u32, rate: f64) -> Self {
        let stats = Arc::new(WatchStats::new(CONCURRENCY_MAX));
        let begun = Arc::new(AtomicUsize::new(0));
        let paths: Vec<_> = paths.iter().cloned().map(Arc::new).collect();
        let (own, counter) = (stats.clone(), begun.clone());
        let task = tokio::spawn(async move {
            // Dropping this task drops all watches.
            let mut held = JoinSet::new();
            let began = Instant::now();
            for number in 0..count {
                let due = began + Duration::from_secs_f64(f64::from(number) / rate);
                tokio::time::sleep_until(due.into()).await;
                let path = paths[number as usize % paths.len()].clone();
                let (client, stats) = (client.clone(), own.clone());
                let watch = Watch { client, path, number, stats, due: Some(due) };
                held.spawn(watch.run(NullListener));
                counter.fetch_add(1, Ordering::Relaxed);
            }
            while held.join_next().await.is_some() {}
        });
        Self { stats, begun, task: task.abort_handle() }
    }

    pub fn started_count(&self) -> usize {
        self.begun.load(Ordering::Relaxed)
    }

    pub fn stats(&self) -> &WatchStats {
        &self.stats
    }

    /// One sample for each time that a watch was opened.
    pub fn take_samples(&self) -> Vec<Sample> {
        self.stats.samples.take()
    }
}
