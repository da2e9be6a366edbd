//! Runs startup work on all processors, because a server cannot serve until that work is done.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Calls `work` with each number below `count`, on several threads. This also spreads the page faults of new memory
/// over the threads. That matters, because page faults take more than half of the time needed to restore a store.
pub(crate) fn run_in_parallel(count: usize, work: &(dyn Fn(usize) + Sync)) {
    let next = AtomicUsize::new(0);
    let run = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        numbers.take_while(|number| *number < count).for_each(work);
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(count);
    std::thread::scope(|scope| {
        (1..threads).for_each(|_| drop(scope.spawn(run)));
        run();
    });
}
