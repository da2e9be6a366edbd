//! Uses all processors for the work of a start, during which a server is of no use.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Calls `work` with each number below `count`. Several threads also share the page faults of new memory, which take
/// more than half of the time in which a store is restored.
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
