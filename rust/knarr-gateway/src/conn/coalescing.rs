//! Coalesces the watch bookmarks of a connection into one write.
//!
//! The watches of a node get their bookmarks in the same second. Each watch is a separate stream, so the connection
//! would write up to 18 times. Each write costs a TLS record, a system call and a packet. Bookmarks are not urgent, so
//! the first bookmark waits a moment for the others. Everything else is written immediately, together with any waiting
//! bookmarks.

use std::io::{IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a bookmark waits for others. Tens of thousands of them may be due in the same second.
const BOOKMARK_DELAY: Duration = Duration::from_millis(50);

const NOTHING: u8 = 0;
const BOOKMARKS: u8 = 1;
const OTHERS: u8 = 2;

/// Tracks whether a connection's next write holds only bookmarks.
#[derive(Clone, Debug, Default)]
pub struct PendingWrites(Arc<AtomicU8>);

impl PendingWrites {
    pub fn add_bookmark(&self) {
        self.0.fetch_max(BOOKMARKS, Ordering::Relaxed);
    }

    /// Records data that must be written without delay.
    pub fn add_urgent(&self) {
        self.0.store(OTHERS, Ordering::Relaxed);
    }
}

pub struct CoalescingStream<S, G> {
    stream: S,
    /// Lives as long as the stream.
    _guard: G,
    pending_writes: PendingWrites,
    waiting: Option<Pin<Box<Sleep>>>,
}

impl<S, G> CoalescingStream<S, G> {
    pub fn new(stream: S, pending_writes: PendingWrites, guard: G) -> Self {
        Self { stream, _guard: guard, pending_writes, waiting: None }
    }

    /// Delays a write that holds only bookmarks. Any other write is ready immediately.
    fn poll_delay(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.pending_writes.0.swap(NOTHING, Ordering::Relaxed) == BOOKMARKS {
            let waiting = self.waiting.get_or_insert_with(|| Box::pin(tokio::time::sleep(BOOKMARK_DELAY)));
            if waiting.as_mut().poll(cx).is_pending() {
                self.pending_writes.add_bookmark();
                return Poll::Pending;
            }
        }
        self.waiting = None;
        Poll::Ready(())
    }
}

impl<S: AsyncRead + Unpin, G: Unpin> AsyncRead for CoalescingStream<S, G> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin, G: Unpin> AsyncWrite for CoalescingStream<S, G> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        ready!(self.poll_delay(cx));
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        ready!(self.poll_delay(cx));
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn bookmarks_wait_and_everything_else_takes_them_along() {
        let (near, mut far) = tokio::io::duplex(1024);
        let pending_writes = PendingWrites::default();
        let mut connection = CoalescingStream::new(near, pending_writes.clone(), ());
        let began = Instant::now();
        pending_writes.add_bookmark();
        connection.write_all(b"a").await.expect("written");
        assert!(began.elapsed() >= BOOKMARK_DELAY);
        pending_writes.add_bookmark();
        assert!(connection.write_all(b"b").now_or_never().is_none());
        pending_writes.add_urgent();
        pending_writes.add_bookmark();
        connection.write_all(b"bc").now_or_never().expect("without waiting").expect("written");
        let mut got = [0; 3];
        far.read_exact(&mut got).await.expect("read");
        assert_eq!(&got, b"abc");
    }
}
