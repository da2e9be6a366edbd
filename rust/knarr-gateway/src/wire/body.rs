//! The body of a response: complete in memory, a watch from the hub, or a proxied stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use knarr_watch::{WatchItem, Watcher};
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::conn::coalescing::PendingWrites;
use crate::conn::connections::StreamGuard;
use crate::limits::shares::Reservation;
use crate::wire::background::Background;

/// An error while a body is sent. It ends the connection or stream.
pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Maximum bytes of watch events joined into one frame: small enough to keep data flowing, and large enough to fill TLS
/// records.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// Maximum frame size. HTTP/2 buffers a whole frame, however large, while the client is not reading.
const FRAME_BYTES_MAX: usize = 128 << 10;

/// Takes the next frame. The frames of a large body are copies, not slices. A slice in HTTP/2's buffer would keep the
/// whole body in memory, even after the body's share of the response budget is released.
fn take_frame(bytes: &mut Bytes) -> Bytes {
    if bytes.len() <= FRAME_BYTES_MAX {
        return std::mem::take(bytes);
    }
    let frame = Bytes::copy_from_slice(&bytes.split_to(FRAME_BYTES_MAX));
    if bytes.len() <= FRAME_BYTES_MAX {
        *bytes = Bytes::copy_from_slice(&bytes[..]);
    }
    frame
}

/// The body of a response. Keep this type small, because every idle stream holds a value of it.
pub enum ReplyBody {
    Empty,
    One(Bytes),
    Many(VecDeque<Bytes>),
    Watch(Box<WatchBody>),
    /// A wrapped body that is charged to the budget for unread responses.
    Budgeted(BudgetedBody),
    Stream(Pin<Box<dyn Body<Data = Bytes, Error = BodyError> + Send>>),
}

impl std::fmt::Debug for ReplyBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReplyBody({:?} bytes)", self.len())
    }
}

impl ReplyBody {
    /// Creates a complete body from chunks, without joining them.
    pub fn from_chunks(mut chunks: Vec<Bytes>) -> Self {
        chunks.retain(|chunk| !chunk.is_empty());
        match chunks.len() {
            0 => Self::Empty,
            1 => Self::One(chunks.swap_remove(0)),
            _ => Self::Many(chunks.into()),
        }
    }

    /// The length, if it is known before sending.
    pub fn len(&self) -> Option<u64> {
        match self {
            Self::Empty => Some(0),
            Self::One(bytes) => Some(bytes.len() as u64),
            Self::Many(chunks) => Some(chunks.iter().map(|chunk| chunk.len() as u64).sum()),
            Self::Watch(_) | Self::Budgeted(_) | Self::Stream(_) => None,
        }
    }

    /// Memory that the body needs until it has been read. For a watch, that is the size of its initial objects.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Watch(watch) => watch.watcher.initial_bytes(),
            _ => self.len().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(0),
        }
    }

    /// Calls `read` with the body's chunks, or with an empty slice for a stream.
    pub(crate) fn with_chunks<T>(&self, read: impl FnOnce(&[Bytes]) -> T) -> T {
        let of = |body: &Self| match body {
            Self::One(bytes) => vec![bytes.clone()],
            Self::Many(chunks) => chunks.iter().cloned().collect(),
            _ => Vec::new(),
        };
        match self {
            Self::One(bytes) => read(std::slice::from_ref(bytes)),
            Self::Budgeted(held) => {
                let chunks = held.reserved.lock().as_ref().map(|reserved| of(&reserved.body));
                read(&chunks.unwrap_or_default())
            }
            other => read(&of(other)),
        }
    }

    /// Keeps the guard alive until a streamed body ends. A complete body drops it immediately.
    pub(crate) fn attach_guard(&mut self, guard: StreamGuard) {
        match self {
            Self::Empty | Self::One(_) | Self::Many(_) => {}
            Self::Watch(watch) => {
                watch.guard.usage = watch.guard.usage.take().or(guard.usage);
                watch.guard.busy = watch.guard.busy.take().or(guard.busy);
                watch.guard.trail = watch.guard.trail.take().or(guard.trail);
            }
            Self::Budgeted(held) => {
                if let Some(reserved) = held.reserved.lock().as_mut() {
                    reserved.body.attach_guard(guard);
                }
            }
            Self::Stream(_) => {
                let stream = std::mem::replace(self, Self::Empty);
                *self = Self::Stream(Box::pin(stream.map_err(move |error| {
                    let _kept = &guard;
                    error
                })));
            }
        }
    }

    /// Polls for the next chunk without joining; for a watch, one event. None at the end.
    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, BodyError>> {
        match self {
            Self::Watch(watch) => return watch.poll_event(cx).map(Ok),
            Self::Budgeted(held) => return held.poll(cx, ReplyBody::poll_chunk).map(|piece| piece?),
            _ => {}
        }
        loop {
            match std::task::ready!(Pin::new(&mut *self).poll_frame(cx)) {
                // Trailers are not included.
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => return Poll::Ready(Ok(Some(data))),
                    Err(_) => continue,
                },
                Some(Err(error)) => return Poll::Ready(Err(error)),
                None => return Poll::Ready(Ok(None)),
            }
        }
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let next = match &mut *self {
            Self::Empty => None,
            Self::One(bytes) => {
                let piece = take_frame(bytes);
                if bytes.is_empty() {
                    *self = Self::Empty;
                }
                Some(piece)
            }
            Self::Many(chunks) => match chunks.front_mut() {
                Some(large) if large.len() > FRAME_BYTES_MAX => Some(take_frame(large)),
                _ => chunks.pop_front(),
            },
            Self::Watch(watch) => return watch.poll_batch(cx).map(|next| next.map(|bytes| Ok(Frame::data(bytes)))),
            Self::Budgeted(held) => {
                let frame = held.poll(cx, |body, cx| Pin::new(body).poll_frame(cx));
                return frame.map(|frame| frame.unwrap_or_else(|late| Some(Err(late))));
            }
            Self::Stream(stream) => return stream.as_mut().poll_frame(cx),
        };
        Poll::Ready(next.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        self.len() == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        match (self, self.len()) {
            (Self::Stream(stream), _) => stream.size_hint(),
            (_, Some(length)) => SizeHint::with_exact(length),
            (_, None) => SizeHint::default(),
        }
    }
}

/// A body and its reservation in the response budget. The reservation is released once the buffered data is sent.
struct ReservedBody {
    body: ReplyBody,
    reservation: Option<Reservation>,
}

/// A body that is charged to the response budget, and dropped if the client does not read it in time.
pub struct BudgetedBody {
    reserved: Arc<Mutex<Option<ReservedBody>>>,
    timer: AbortHandle,
}

impl BudgetedBody {
    pub(crate) fn new(body: ReplyBody, reservation: Reservation, limit: Duration) -> Self {
        let reserved = Arc::new(Mutex::new(Some(ReservedBody { body, reservation: Some(reservation) })));
        let late = reserved.clone();
        let timer = crate::task::spawn(async move {
            tokio::time::sleep(limit).await;
            // Drop the body from this timer, because a stalled connection no longer polls it.
            let mut reserved = late.lock();
            if reserved.as_ref().is_some_and(|reserved| reserved.reservation.is_some()) {
                *reserved = None;
            }
        });
        Self { reserved, timer: timer.abort_handle() }
    }

    /// Calls `poll` on the wrapped body. Errors: the client did not read the body in time.
    pub fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut ReplyBody, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<Result<T, BodyError>> {
        let mut held = self.reserved.lock();
        let Some(reserved) = held.as_mut() else {
            return Poll::Ready(Err("the answer was not read in time".into()));
        };
        let piece = std::task::ready!(poll(&mut reserved.body, cx));
        if let Some(reservation) = &reserved.reservation {
            reservation.report_progress();
            if reserved.body.memory_bytes() == 0 {
                reserved.reservation = None;
            }
        }
        Poll::Ready(Ok(piece))
    }
}

impl Drop for BudgetedBody {
    fn drop(&mut self) {
        self.timer.abort();
    }
}

/// Metrics of all watches of a server.
#[derive(Debug, Default)]
pub struct WatchMetrics {
    pub open: AtomicI64,
    pub frames: AtomicU64,
}

/// The body of a watch. Its frames are shared with all other watchers that use the same encoding. Under load, several
/// frames are joined into one write.
pub struct WatchBody {
    watcher: Watcher,
    /// A frame that was taken from the watcher, but did not fit into the last write.
    held: Option<Bytes>,
    ended: bool,
    metrics: Arc<WatchMetrics>,
    pending_writes: PendingWrites,
    guard: StreamGuard,
    pub(crate) background: Option<Box<Background>>,
}

impl WatchBody {
    pub fn new(watcher: Watcher, metrics: Arc<WatchMetrics>, pending_writes: PendingWrites) -> Self {
        metrics.open.fetch_add(1, Ordering::Relaxed);
        Self {
            watcher,
            held: None,
            ended: false,
            metrics,
            pending_writes,
            guard: StreamGuard::default(),
            background: None,
        }
    }

    pub(crate) fn watcher(&self) -> &Watcher {
        &self.watcher
    }

    /// Polls for the watcher's next item, and counts it.
    pub(crate) fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<WatchItem>> {
        let item = std::task::ready!(self.watcher.poll_next(cx));
        self.metrics.frames.fetch_add(item.is_some().into(), Ordering::Relaxed);
        Poll::Ready(item)
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Some(bytes) = self.held.take() {
            return Poll::Ready(Some(bytes));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        let item = std::task::ready!(self.poll_item(cx));
        self.ended = matches!(item, None | Some(WatchItem::End(_)));
        let Some(item) = item else { return Poll::Ready(None) };
        match item {
            WatchItem::Bookmark(_) => self.pending_writes.add_bookmark(),
            WatchItem::Frame(_) | WatchItem::End(_) => self.pending_writes.add_urgent(),
        }
        let (WatchItem::Frame(bytes) | WatchItem::Bookmark(bytes) | WatchItem::End(bytes)) = item;
        Poll::Ready(Some(bytes))
    }

    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Some(background) = &mut self.background {
            std::task::ready!(background.poll_pause(cx));
        }
        let mut first = match self.poll_event(cx) {
            Poll::Ready(Some(bytes)) => bytes,
            other => return other,
        };
        if first.len() > FRAME_BYTES_MAX {
            let frame = take_frame(&mut first);
            self.held = Some(first);
            return Poll::Ready(Some(frame));
        }
        let (mut others, mut length) = (Vec::new(), first.len());
        // Join all events that are ready, up to the size limit.
        while let Poll::Ready(Some(next)) = self.poll_event(cx) {
            if length + next.len() > JOINED_BYTES_MAX {
                self.held = Some(next);
                break;
            }
            length += next.len();
            others.push(next);
        }
        if let Some(background) = &mut self.background
            && self.held.is_none()
            && !self.ended
            && !self.watcher.is_preparing_events()
        {
            background.begin_pause();
        }
        if others.is_empty() {
            return Poll::Ready(Some(first));
        }
        let mut joined = BytesMut::with_capacity(length);
        std::iter::once(first).chain(others).for_each(|event| joined.extend_from_slice(&event));
        Poll::Ready(Some(joined.freeze()))
    }
}

impl Drop for WatchBody {
    fn drop(&mut self) {
        self.metrics.open.fetch_sub(1, Ordering::Relaxed);
    }
}
