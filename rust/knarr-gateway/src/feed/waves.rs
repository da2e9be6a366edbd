//! Paces the ticks of the tables, and wakes the feeds after them.
//!
//! A wave wakes every feed once, in portions that are spread over a period. A woken feed sends what all its tables
//! have by then, in one write. So the cost of a master depends on its feeds and the period, and not on how much
//! changes. A change waits at most a quarter of the period for its tick, and a whole one for its feed's portion.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use knarr_store::{KeySpace, Store};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The shortest time between two waves, or two ticks of a table. The first change after a pause is sent at once.
const PERIOD_MIN: Duration = Duration::from_millis(10);
/// 3 s for 10,000 nodes: with the wait for a tick, that stays within the service level of 5 s.
const PERIOD_PER_NODE: Duration = Duration::from_micros(300);
/// Shortens the period if most Nodes have no feed, as with kubelets. One of three masters has a third of the feeds.
const PERIOD_PER_FEED: Duration = Duration::from_micros(900);
/// A tick is encoded once, but a wave costs a write for each feed. So ticks are the more frequent.
const TICKS_PER_WAVE: u32 = 4;
/// The feeds that are woken at once. Each takes about 50 us, so a request waits less than 2 ms.
const PORTION: usize = 32;
const NODES_COUNTED_EVERY: Duration = Duration::from_secs(10);

pub struct Waves {
    store: Arc<dyn Store>,
    /// The feeds that read tables, in the order of their arrival. So each keeps its place in the wave.
    feeds: Mutex<BTreeMap<u64, Waker>>,
    due: Notify,
    /// The number of Nodes, and when they were counted.
    nodes: Mutex<Option<(u32, Instant)>>,
}

/// Keeps a feed in the waves until it is dropped.
pub struct Listener {
    waves: Arc<Waves>,
    number: u64,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.waves.feeds.lock().remove(&self.number);
    }
}

fn period_for(feeds: u32, nodes: impl FnOnce() -> u32) -> Duration {
    let by_feeds = PERIOD_PER_FEED * feeds;
    if by_feeds <= PERIOD_MIN { PERIOD_MIN } else { by_feeds.min(PERIOD_PER_NODE * nodes().max(feeds)).max(PERIOD_MIN) }
}

impl Waves {
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, feeds: Mutex::default(), due: Notify::new(), nodes: Mutex::default() }
    }

    pub fn listen(self: &Arc<Self>, waker: Waker) -> Listener {
        let mut feeds = self.feeds.lock();
        let number = feeds.last_key_value().map_or(0, |(last, _)| last + 1);
        feeds.insert(number, waker);
        Listener { waves: self.clone(), number }
    }

    /// The time between two ticks of a table.
    pub fn tick_period(&self) -> Duration {
        (self.period() / TICKS_PER_WAVE).max(PERIOD_MIN)
    }

    /// The time that a wave takes.
    fn period(&self) -> Duration {
        let feeds = self.feeds.lock().len() as u32;
        period_for(feeds, || {
            let count = || self.store.count(KeySpace::Cluster, b"core/nodes/", b"core/nodes0", None).unwrap_or(0);
            let mut counted = self.nodes.lock();
            counted.take_if(|(_, at)| at.elapsed() > NODES_COUNTED_EVERY);
            counted.get_or_insert_with(|| (count() as u32, Instant::now())).0
        })
    }

    /// Asks for a wave. If one is under way, another follows it.
    pub fn request(&self) {
        self.due.notify_one();
    }

    /// Runs the requested waves, until dropped.
    pub async fn run(&self) {
        loop {
            self.due.notified().await;
            let (began, period) = (Instant::now(), self.period());
            let numbers: Vec<u64> = self.feeds.lock().keys().step_by(PORTION).copied().collect();
            for (index, first) in numbers.iter().enumerate() {
                if index > 0 {
                    tokio::time::sleep_until(began + period * index as u32 / numbers.len() as u32).await;
                }
                let portion = *first..numbers.get(index + 1).copied().unwrap_or(u64::MAX);
                let wakers: Vec<Waker> = self.feeds.lock().range(portion).map(|(_, waker)| waker.clone()).collect();
                wakers.into_iter().for_each(Waker::wake);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use knarr_store::MemoryStore;

    use super::*;

    #[test]
    fn the_period_grows_with_the_nodes_that_have_feeds() {
        let milliseconds = |(feeds, nodes)| period_for(feeds, || nodes).as_millis();
        let clusters = [(1, 1), (3, 50_000), (3_334, 10_000), (10_000, 10_000), (25_000, 50_000), (1_000, 50_000)];
        assert_eq!(clusters.map(milliseconds), [10, 10, 3_000, 3_000, 15_000, 900]);
    }

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn a_wave_wakes_each_feed_once_and_in_portions() {
        let (waves, woken) = (Arc::new(Waves::new(MemoryStore::new())), Arc::new(Count::default()));
        let mut listeners: Vec<_> = (0..=3 * PORTION).map(|_| waves.listen(woken.clone().into())).collect();
        listeners.swap_remove(5);
        waves.request();
        let mut running = Box::pin(waves.run());
        assert!(futures_util::FutureExt::now_or_never(&mut running).is_none());
        assert_eq!(woken.0.load(Ordering::Relaxed), PORTION);
        while woken.0.load(Ordering::Relaxed) < 3 * PORTION {
            assert!(tokio::time::timeout(PERIOD_MIN, &mut running).await.is_err());
        }
        assert_eq!(woken.0.load(Ordering::Relaxed), 3 * PORTION);
    }
}
