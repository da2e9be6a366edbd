//! Detects whether a long-polling client is still alive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time that the client gets to send its next request.
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct LongPolls {
    /// Each open request holds a clone of this `Arc`, so the reference count shows whether any request is open.
    open: Arc<()>,
    answered: Mutex<Option<Instant>>,
}

impl LongPolls {
    /// Counts a request as open until it is answered or its connection closes.
    pub async fn track<T>(&self, request: impl Future<Output = T>) -> T {
        let _open = self.open.clone();
        let response = request.await;
        *self.answered.lock() = Some(Instant::now());
        response
    }

    pub fn is_active(&self) -> bool {
        Arc::strong_count(&self.open) > 1 || self.answered.lock().is_some_and(|at| at.elapsed() < PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_dropped_request_no_longer_counts() {
        let polls = LongPolls::default();
        let mut request = Box::pin(polls.track(std::future::pending::<()>()));
        assert!((&mut request).now_or_never().is_none());
        assert!(polls.is_active());
        drop(request);
        assert!(!polls.is_active());
    }
}
