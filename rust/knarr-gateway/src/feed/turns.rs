//! The subscriptions of one feed that may have something to send. Each has its own waker, so that one event does not
//! make the feed poll all the others.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// An empty queue keeps room for this many subscriptions.
const IDLE_CAPACITY: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The watch of a node's own pods.
    Pods,
    Others,
}

/// The queues of one feed. As a waker, it says that the tables have had a tick.
#[derive(Default)]
pub struct Turns {
    /// Indexed by [`Priority`].
    queues: Mutex<[VecDeque<u32>; 2]>,
    are_tables_due: AtomicBool,
    task: AtomicWaker,
}

impl Turns {
    /// Sets the waker of the feed's task.
    pub fn register(&self, waker: &Waker) {
        self.task.register(waker);
    }

    pub fn pop(&self, priority: Priority) -> Option<u32> {
        let queue = &mut self.queues.lock()[priority as usize];
        queue.pop_front().or_else(|| {
            queue.shrink_to(IDLE_CAPACITY);
            None
        })
    }

    pub fn is_empty(&self) -> bool {
        self.queues.lock().iter().all(VecDeque::is_empty)
    }

    pub fn take_tables_due(&self) -> bool {
        self.are_tables_due.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Turns {
    fn wake(self: Arc<Self>) {
        self.are_tables_due.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// One subscription's place in the queues. As a waker, it queues the subscription.
pub struct Turn {
    pub id: u32,
    priority: Priority,
    is_queued: AtomicBool,
    turns: Arc<Turns>,
}

impl Turn {
    pub fn new(id: u32, priority: Priority, turns: Arc<Turns>) -> Arc<Self> {
        Arc::new(Self { id, priority, is_queued: AtomicBool::new(false), turns })
    }

    /// Queues the subscription, unless it is queued already. This does not wake the feed's task.
    pub fn queue(&self) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.turns.queues.lock()[self.priority as usize].push_back(self.id);
        }
    }

    /// Records that the subscription has left the queue. Call it before polling the subscription.
    pub fn begin(&self) {
        self.is_queued.swap(false, Ordering::AcqRel);
    }
}

impl Wake for Turn {
    fn wake(self: Arc<Self>) {
        self.queue();
        self.turns.task.wake();
    }
}
