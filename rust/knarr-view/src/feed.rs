//! Fills a view from the raw bytes of list and watch responses.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Error, Page, Projection, View};

/// Maximum size of an incomplete watch event.
pub const EVENT_BYTES_MAX: usize = 64 << 20;

/// Receives the responses of a list and its watch.
pub trait Receiver: Send + Sync {
    /// Starts receiving a list response. `finish_list` then removes the objects that were not listed.
    fn begin_list(&self);
    fn apply_page(&self, body: &[u8]) -> Result<Page, Error>;
    /// Finishes a list that was read at `revision`.
    fn finish_list(&self, revision: &str);
    /// Discards the partial event of the previous watch.
    fn discard_partial_event(&self);
    /// Applies the complete lines in a chunk of a watch and buffers the rest. Returns the newest revision, or 0.
    fn apply_chunk(&self, body: &[u8]) -> Result<u64, Error>;
}

/// A view and the buffer for a partial watch event. Text is parsed without locking the view.
pub struct Feed {
    view: Arc<Mutex<View>>,
    projection: Arc<Projection>,
    rest: Mutex<Vec<u8>>,
}

impl Feed {
    pub fn new(view: View) -> Self {
        let projection = view.projection();
        Self { view: Arc::new(Mutex::new(view)), projection, rest: Mutex::default() }
    }

    pub fn shared_view(&self) -> &Arc<Mutex<View>> {
        &self.view
    }

    pub fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Receiver for Feed {
    fn begin_list(&self) {
        self.view().begin_list();
    }

    fn apply_page(&self, body: &[u8]) -> Result<Page, Error> {
        let (page, batch) = self.projection.parse_list(body)?;
        self.view().apply(batch);
        Ok(page)
    }

    fn finish_list(&self, revision: &str) {
        let mut view = self.view();
        view.finish_list();
        view.set_revision(revision.parse().unwrap_or(0));
    }

    fn discard_partial_event(&self) {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    fn apply_chunk(&self, body: &[u8]) -> Result<u64, Error> {
        let mut rest = self.rest.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(end) = body.iter().rposition(|&byte| byte == b'\n') else {
            if rest.len() + body.len() > EVENT_BYTES_MAX {
                return Err(Error::Json { offset: rest.len(), why: "a watch event has no end" });
            }
            rest.extend_from_slice(body);
            return Ok(0);
        };
        let batch = if rest.is_empty() {
            self.projection.parse_watch(&body[..end])
        } else {
            rest.extend_from_slice(&body[..end]);
            let batch = self.projection.parse_watch(&rest);
            rest.clear();
            batch
        }?;
        rest.extend_from_slice(&body[end + 1..]);
        let newest = batch.newest_revision();
        self.view().apply(batch);
        Ok(newest)
    }
}
