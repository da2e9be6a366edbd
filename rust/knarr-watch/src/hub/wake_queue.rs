//! Wakes the watchers of a change in batches.
//!
//! An EndpointSlice change goes to every node. Waking thousands of watchers at once would stall all other requests, so
//! the watchers are woken in batches and new requests run in between. When a queued watcher wakes, it also sends the
//! changes that arrived while it waited. This saves work.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::Resource;
use crate::wheel::WatcherId;

/// Watchers woken per batch. Each takes about 50 us to send a change, so other requests wait a few milliseconds.
const WAKE_BATCH: usize = 64;

/// A watcher that is to be woken.
pub(crate) enum PendingWake {
    /// The watcher has a change to send. Later changes share this wake-up.
    Change(Waker),
    /// The watcher has a bookmark to send. While the watcher is queued, a change can still wake it.
    Bookmark(Arc<Resource>, WatcherId),
}

impl PendingWake {
    fn wake(self) {
        let waker = match self {
            Self::Change(waker) => Some(waker),
            Self::Bookmark(resource, watcher) => {
                resource.state.lock().classes.slot(watcher).and_then(|slot| slot.waker.take())
            }
        };
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Watchers that are to be woken.
#[derive(Default)]
pub(crate) struct WakeQueue(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    pending: VecDeque<PendingWake>,
    /// The task that wakes the watchers in batches. If there is no such task, all watchers are woken at once.
    pacer: Option<Waker>,
}

impl WakeQueue {
    /// Wakes the watchers at once if there are at most `WAKE_BATCH`. Queues a larger set for [`Self::wake_in_batches`].
    pub fn add(&self, pending: impl ExactSizeIterator<Item = PendingWake>) {
        if pending.len() > WAKE_BATCH {
            let mut queue = self.0.lock();
            if let Some(pacer) = &queue.pacer {
                let idle = queue.pending.is_empty().then(|| pacer.clone());
                queue.pending.extend(pending);
                drop(queue);
                idle.into_iter().for_each(Waker::wake);
                return;
            }
        }
        pending.for_each(PendingWake::wake);
    }

    /// Wakes one batch per poll, until dropped. Only one such future may run at a time.
    pub async fn wake_in_batches(&self) {
        // Wake all remaining watchers when the pacing task ends.
        let _guard = std::mem::DropGuard::new((), |()| {
            let queue = std::mem::take(&mut *self.0.lock());
            queue.pending.into_iter().for_each(PendingWake::wake);
        });
        poll_fn(|cx| self.wake_batch(cx)).await
    }

    fn wake_batch(&self, cx: &Context<'_>) -> Poll<()> {
        let mut queue = self.0.lock();
        queue.pacer = Some(cx.waker().clone());
        let count = queue.pending.len().min(WAKE_BATCH);
        let batch: Vec<_> = queue.pending.drain(..count).collect();
        let more = !queue.pending.is_empty();
        drop(queue);
        batch.into_iter().for_each(PendingWake::wake);
        if more {
            // Yield, so that other ready tasks run before the next batch.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    impl Count {
        fn pending(self: &Arc<Self>, count: usize) -> impl ExactSizeIterator<Item = PendingWake> {
            (0..count).map(|_| PendingWake::Change(Waker::from(Arc::clone(self))))
        }

        fn take(&self) -> usize {
            self.0.swap(0, Ordering::Relaxed)
        }
    }

    #[test]
    fn many_are_woken_in_portions_and_few_at_once() {
        let (wakes, woken, polls) = (WakeQueue::default(), Arc::new(Count::default()), Arc::new(Count::default()));
        wakes.add(woken.pending(WAKE_BATCH * 3));
        assert_eq!(woken.take(), WAKE_BATCH * 3, "nobody paces");

        let waker = Waker::from(Arc::clone(&polls));
        let mut cx = Context::from_waker(&waker);
        let mut pace = Box::pin(wakes.wake_in_batches());
        assert!(pace.as_mut().poll(&mut cx).is_pending());
        wakes.add(woken.pending(WAKE_BATCH * 2 + 1));
        wakes.add(woken.pending(WAKE_BATCH));
        assert_eq!((woken.take(), polls.take()), (WAKE_BATCH, 1), "only the few");
        for (count, again) in [(WAKE_BATCH, 1), (WAKE_BATCH, 1), (1, 0)] {
            assert!(pace.as_mut().poll(&mut cx).is_pending());
            assert_eq!((woken.take(), polls.take()), (count, again));
        }

        wakes.add(woken.pending(WAKE_BATCH * 2));
        drop(pace);
        assert_eq!(woken.take(), WAKE_BATCH * 2, "nobody is forgotten");
        wakes.add(woken.pending(WAKE_BATCH * 2));
        assert_eq!(woken.take(), WAKE_BATCH * 2);
        assert!(pin!(wakes.wake_in_batches()).poll(&mut cx).is_pending(), "another may begin");
    }
}
