//! A fork-safe [`Condvar`] for long waits. parking_lot's own is not fork-safe, because it keeps its waiters in a
//! process-wide table. A forked child inherits that table without the waiting threads, so the child's locks hang.

use std::sync::PoisonError;
use std::time::Duration;

use parking_lot::MutexGuard;

#[derive(Default)]
pub struct Condvar {
    state: std::sync::Mutex<State>,
    notified: std::sync::Condvar,
}

#[derive(Default)]
struct State {
    notifications: u64,
    /// Lets `notify` skip the system call when no thread waits.
    has_waiters: bool,
}

impl Condvar {
    pub fn notify(&self) {
        let mut state = self.state();
        if std::mem::take(&mut state.has_waiters) {
            state.notifications += 1;
            drop(state);
            self.notified.notify_all();
        }
    }

    /// Releases `guard` and waits for a notification. Returns false after the timeout `limit`.
    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, limit: Duration) -> bool {
        let mut state = self.state();
        state.has_waiters = true;
        let seen = state.notifications;
        drop(state);
        MutexGuard::unlocked(guard, || {
            let waited = self.notified.wait_timeout_while(self.state(), limit, |state| state.notifications == seen);
            !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
        })
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
