//! Spawns background tasks.

use knarr_base::BoxFuture;

/// Like `tokio::spawn`, but boxes the future, so that tokio's task code is compiled once.
pub fn spawn(work: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
    tokio::spawn(Box::pin(work) as BoxFuture<()>)
}
