//! Spawns background tasks.

use std::task::Poll;

use knarr_base::BoxFuture;
use tokio::task::JoinSet;

/// Like `tokio::spawn`, but boxes the future, so that tokio's task code is compiled once.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
    tokio::spawn(Box::pin(work) as BoxFuture<()>)
}

/// Runs `work` in place if it finishes in one poll, and otherwise in a task that ends when the result is dropped.
///
/// The body of a response needs this. It is not polled while its client stalls, and `work` may meanwhile be granted a
/// lock or a thread that other clients wait for.
pub fn detach_if_pending<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> BoxFuture<T> {
    let mut work: BoxFuture<T> = Box::pin(work);
    Box::pin(async move {
        if let Poll::Ready(result) = std::future::poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
            return result;
        }
        let mut task = JoinSet::new();
        task.spawn(work);
        match task.join_next().await {
            Some(Ok(result)) => result,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, so wait until it drops this future too.
            _ => std::future::pending().await,
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn work_that_nobody_polls_does_not_keep_a_lock() {
        let lock = Arc::new(tokio::sync::Mutex::new(()));
        let held = lock.clone();
        let mut stalled = detach_if_pending(async move {
            let _guard = held.lock().await;
            tokio::task::yield_now().await;
        });
        assert!((&mut stalled).now_or_never().is_none() && lock.try_lock().is_err());
        assert!(tokio::time::timeout(std::time::Duration::from_secs(60), lock.lock()).await.is_ok());
        assert_eq!(detach_if_pending(async { 1 }).now_or_never(), Some(1));
    }
}
