//! Converts watched objects asynchronously, through a webhook, before they are encoded.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use knarr_base::BoxFuture;
use knarr_store::Record;

use crate::event::{Kind, RingEntry};

/// A change before its conversion.
#[derive(Clone, Debug)]
pub struct Change {
    pub kind: Kind,
    pub key: Bytes,
    pub record: Option<Arc<Record>>,
    pub previous: Option<Arc<Record>>,
}

pub type ConvertedEvent = (Kind, Arc<Record>);

/// One result per change, in order. The result is None if the watch filters the change out. On failure, the error
/// holds the frame that ends the watch.
pub type ConversionResult = Result<Vec<Option<ConvertedEvent>>, Bytes>;

/// Converts a watch's objects, and then filters them by its selectors.
pub trait Convert: Send + Sync {
    fn convert(&self, changes: Vec<Change>) -> BoxFuture<ConversionResult>;
}

/// Converts a watcher's pending events in one batch.
pub(crate) struct Conversion {
    by: Arc<dyn Convert>,
    running: Option<BoxFuture<ConversionResult>>,
    /// The result for each pending event, in the same order.
    done: Vec<Option<ConvertedEvent>>,
}

impl Conversion {
    pub fn new(by: Arc<dyn Convert>) -> Self {
        Self { by, running: None, done: Vec::new() }
    }

    /// Polls the result for the last event in `pending`. Once it is ready, the caller must pop that event.
    pub fn poll(
        &mut self,
        pending: &[(Arc<RingEntry>, Kind)],
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ConvertedEvent>, Bytes>> {
        if self.done.is_empty() {
            let running = self.running.get_or_insert_with(|| {
                let change = |(entry, kind): &(Arc<RingEntry>, Kind)| Change {
                    kind: *kind,
                    key: entry.key.clone(),
                    record: entry.record.clone(),
                    previous: entry.previous.clone(),
                };
                self.by.convert(pending.iter().map(change).collect())
            });
            let done = ready!(running.as_mut().poll(cx));
            self.running = None;
            self.done = done?;
        }
        Poll::Ready(Ok(self.done.pop().flatten()))
    }
}
