//! The response to a hold. It buffers only the latest status and the call, however slowly the node reads.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Body, Frame};
use knarr_standby::Notice;
use parking_lot::Mutex;

use crate::conn::coalescing::PendingWrites;
use crate::wire::body::BodyError;

#[derive(Default)]
struct Unsent {
    status: Option<Bytes>,
    has_call: bool,
    has_ended: bool,
    reader: Option<Waker>,
}

/// What a hold has yet to send.
#[derive(Default)]
pub struct Mailbox(Mutex<Unsent>);

impl Mailbox {
    pub fn put_status(&self, line: Bytes) {
        self.change(|unsent| unsent.status = Some(line));
    }

    pub fn put_call(&self) {
        self.change(|unsent| unsent.has_call = true);
    }

    pub fn end(&self) {
        self.change(|unsent| unsent.has_ended = true);
    }

    fn change(&self, change: impl FnOnce(&mut Unsent)) {
        let mut unsent = self.0.lock();
        change(&mut unsent);
        let reader = unsent.reader.take();
        drop(unsent);
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

pub struct HoldBody {
    mailbox: Arc<Mailbox>,
    pending_writes: PendingWrites,
    on_drop: Box<dyn Fn() + Send>,
}

impl HoldBody {
    pub fn new(mailbox: Arc<Mailbox>, pending_writes: PendingWrites, on_drop: impl Fn() + Send + 'static) -> Self {
        Self { mailbox, pending_writes, on_drop: Box::new(on_drop) }
    }
}

impl Body for HoldBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut unsent = self.mailbox.0.lock();
        let line = match unsent.status.take() {
            Some(status) => status,
            None if std::mem::take(&mut unsent.has_call) => Notice::Call.to_string().into(),
            None if unsent.has_ended => return Poll::Ready(None),
            None => {
                unsent.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
        };
        self.pending_writes.add_urgent();
        Poll::Ready(Some(Ok(Frame::data(line))))
    }
}

impl Drop for HoldBody {
    fn drop(&mut self) {
        (self.on_drop)();
    }
}
