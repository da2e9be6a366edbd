//! Encodes large events on a worker thread, because the thread that polls the watcher also serves other connections.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use knarr_base::BoxFuture;

/// Encodes some events, and returns their frames.
pub type EncodeJob = Box<dyn FnOnce() -> Vec<Bytes> + Send>;

/// Runs a job on another thread. Yields None if the job failed, which ends the watch.
pub type EncodeWorker = Arc<dyn Fn(EncodeJob) -> BoxFuture<Option<Vec<Bytes>>> + Send + Sync>;

/// The state of an encoding job: still running, or finished with frames to deliver.
pub(crate) enum EncodeJobState {
    Running(BoxFuture<Option<Vec<Bytes>>>),
    Done(std::vec::IntoIter<Bytes>),
}

/// An encoding job failed, and its frames are lost.
pub(crate) struct EncodeError;

impl EncodeJobState {
    /// The next frame; None after the last one.
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, EncodeError>> {
        loop {
            match self {
                Self::Running(job) => *self = Self::Done(ready!(job.as_mut().poll(cx)).ok_or(EncodeError)?.into_iter()),
                Self::Done(frames) => return Poll::Ready(Ok(frames.next())),
            }
        }
    }
}
