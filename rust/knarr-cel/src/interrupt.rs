//! Stops a long computation whose result nobody waits for any more.
//!
//! Expressions and schemas are written by users, and can compute for seconds. They call [`check`] between their steps.
//! An interrupted computation unwinds to [`unless`], so that no caller can take a partial result for a whole one.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    static CANCELLED: RefCell<Option<Arc<AtomicBool>>> = const { RefCell::new(None) };
}

struct Interrupted;

/// The result of `work`; None if it was interrupted because `cancelled` became true.
pub fn unless<T>(cancelled: Arc<AtomicBool>, work: impl FnOnce() -> T) -> Option<T> {
    let outer = CANCELLED.replace(Some(cancelled));
    let result = catch_unwind(AssertUnwindSafe(work));
    CANCELLED.set(outer);
    match result {
        Ok(done) => Some(done),
        Err(cause) if cause.is::<Interrupted>() => None,
        Err(panic) => resume_unwind(panic),
    }
}

/// Does not return if the current work is cancelled. Outside [`unless`] it does nothing.
pub fn check() {
    if CANCELLED.with_borrow(|cancelled| cancelled.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed))) {
        resume_unwind(Box::new(Interrupted));
    }
}
