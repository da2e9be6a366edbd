//! Cancels a long computation whose caller has gone away.
//!
//! Users' expressions and schemas can run for seconds, so evaluators call [`check`] between steps. A cancelled
//! computation unwinds to [`run_cancellable`], so no caller can mistake a partial result for a complete one.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    static CANCELLED: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

struct Interrupted;

/// Runs `work`. Returns None if it was interrupted because `cancelled` became true.
pub fn run_cancellable<T>(cancelled: Arc<AtomicBool>, work: impl FnOnce() -> T) -> Option<T> {
    let outer = CANCELLED.replace(Some(cancelled));
    let result = catch_unwind(AssertUnwindSafe(work));
    CANCELLED.set(outer);
    match result {
        Ok(done) => Some(done),
        Err(cause) if cause.is::<Interrupted>() => None,
        Err(panic) => resume_unwind(panic),
    }
}

/// Unwinds if the current work is cancelled. Outside [`run_cancellable`] it does nothing.
pub fn check() {
    if CANCELLED.with_borrow(|cancelled| cancelled.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))) {
        resume_unwind(Box::new(Interrupted));
    }
}
