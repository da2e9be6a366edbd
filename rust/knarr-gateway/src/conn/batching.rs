//! Joins the frames of an HTTP/2 connection into few writes.
//!
//! The h2 crate flushes after every DATA frame of 256 bytes or more. So each response and each watch event would cost a
//! TLS record, a system call and a packet. [`BatchingStream`] buffers the frames and ignores those flushes, and
//! [`Flusher`] writes the buffer after each poll of the connection. A busy connection first lets the other ready tasks
//! run, so that their frames share the write. No frame waits for a timer.

use std::cell::Cell;
use std::io::{ErrorKind, IoSlice, Result};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most that is buffered. rustls accepts no more in one write.
const BATCH_BYTES_MAX: usize = 64 << 10;
/// A frame that fills a TLS record is not buffered, because copying the frame would cost more than a separate write.
const RECORD_BYTES: usize = 16 << 10;
/// A connection counts as busy for this long after a write.
const BUSY_PERIOD: Duration = Duration::from_millis(10);

/// The maximum number of bytes to copy in one call. Above about 2 KiB, glibc's `memcpy` uses `rep movsb`. On AMD's
/// Zen 3, that instruction is many times slower if source and destination differ in alignment. They do differ here,
/// because of the frame and record headers.
const COPY_BYTES_MAX: usize = 2 << 10;
/// Enough pieces for a full batch and a frame's header.
const PIECES_MAX: usize = BATCH_BYTES_MAX / COPY_BYTES_MAX + 2;

/// Up to this size, a batch uses a small buffer and may wait for more frames. A larger batch takes the thread's spare
/// buffer.
const SMALL_BYTES_MAX: usize = 4 << 10;

thread_local! {
    /// The buffer of this thread's last large batch, which is probably still in the CPU's cache.
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

struct Buffered<S> {
    stream: S,
    buffer: Vec<u8>,
    needs_flush: bool,
    /// Whether the connection waits to write.
    is_blocked: bool,
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    /// Writes from the buffer and then from `parts`. Returns how many bytes of `parts` were written.
    fn poll_send(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<Result<usize>> {
        let whole = std::iter::once(&self.buffer[..]).chain(parts.iter().map(|part| &part[..]));
        let pieces = whole.flat_map(|part| part.chunks(COPY_BYTES_MAX));
        let all: Vec<_> = pieces.take(PIECES_MAX).map(IoSlice::new).collect();
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, &all))?;
        let buffered = written.min(self.buffer.len());
        self.buffer.drain(..buffered);
        Poll::Ready(if written == 0 { Err(ErrorKind::WriteZero.into()) } else { Ok(written - buffered) })
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        while !self.buffer.is_empty() {
            ready!(self.poll_send(cx, &[]))?;
        }
        // Release the buffer to save memory, because most connections are idle.
        let buffer = std::mem::take(&mut self.buffer);
        if buffer.capacity() >= BATCH_BYTES_MAX {
            SPARE_BUFFER.set(buffer);
        }
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.needs_flush = false;
        Poll::Ready(Ok(()))
    }
}

/// A buffered stream that ignores flushes. It is flushed only by its [`Flusher`], or on shutdown.
pub struct BatchingStream<S>(Arc<Mutex<Buffered<S>>>);

pub fn batch_writes<S>(stream: S) -> (BatchingStream<S>, Flusher<S>) {
    let shared = Arc::new(Mutex::new(Buffered { stream, buffer: Vec::new(), needs_flush: false, is_blocked: false }));
    (BatchingStream(shared.clone()), Flusher { shared, flushed_at: None, pause: None })
}

impl<S: AsyncRead + Unpin> AsyncRead for BatchingStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BatchingStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(self: Pin<&mut Self>, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<Result<usize>> {
        let mut shared = self.0.lock();
        shared.needs_flush = true;
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        while shared.buffer.len() + bytes > BATCH_BYTES_MAX || bytes >= RECORD_BYTES {
            let sent = shared.poll_send(cx, parts);
            shared.is_blocked = sent.is_pending();
            let written = ready!(sent)?;
            if written > 0 {
                return Poll::Ready(Ok(written));
            }
        }
        shared.is_blocked = false;
        if shared.buffer.len() + bytes > SMALL_BYTES_MAX && shared.buffer.capacity() < BATCH_BYTES_MAX {
            let mut large = SPARE_BUFFER.take();
            large.reserve(BATCH_BYTES_MAX);
            large.extend_from_slice(&shared.buffer);
            shared.buffer = large;
        }
        shared.buffer.reserve(bytes);
        let pieces = parts.iter().flat_map(|part| part.chunks(COPY_BYTES_MAX));
        pieces.for_each(|piece| shared.buffer.extend_from_slice(piece));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let mut shared = self.0.lock();
        shared.is_blocked = true;
        ready!(shared.poll_flush(cx))?;
        Pin::new(&mut shared.stream).poll_shutdown(cx)
    }
}

/// A pause that lasts until the runtime has run the other ready tasks. A plain `yield_now` would end as soon as one of
/// those tasks wakes the connection.
struct Pause {
    is_over: AtomicBool,
    task: Waker,
}

impl Pause {
    fn begin(task: &Waker) -> Arc<Self> {
        let pause = Arc::new(Self { is_over: AtomicBool::new(false), task: task.clone() });
        // The first poll hands the waker to the runtime.
        let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&Waker::from(pause.clone())));
        pause
    }
}

impl Wake for Pause {
    fn wake(self: Arc<Self>) {
        self.is_over.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Sends what a connection has written to its [`BatchingStream`].
pub struct Flusher<S> {
    shared: Arc<Mutex<Buffered<S>>>,
    flushed_at: Option<Instant>,
    /// Kept until the batch is flushed, so that each batch pauses only once.
    pause: Option<Arc<Pause>>,
}

impl<S: AsyncWrite + Unpin> Flusher<S> {
    /// Polls the connection and flushes its output. Ready when the connection has ended or a write has failed.
    pub fn poll_connection(&mut self, connection: Pin<&mut impl Future>, cx: &mut Context<'_>) -> Poll<()> {
        if self.pause.as_ref().is_some_and(|pause| !pause.is_over.load(Ordering::Acquire)) {
            return Poll::Pending;
        }
        if connection.poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let mut shared = self.shared.lock();
        // Do not flush while the connection is blocked on a write, because that write sends the buffer too. A flush
        // from here could consume the wake-up that the connection waits for.
        if !shared.needs_flush || shared.is_blocked {
            return Poll::Pending;
        }
        let is_small = shared.buffer.capacity() < BATCH_BYTES_MAX;
        if is_small && self.pause.is_none() && self.flushed_at.is_some_and(|at| at.elapsed() < BUSY_PERIOD) {
            self.pause = Some(Pause::begin(cx.waker()));
            return Poll::Pending;
        }
        let flushed = ready!(shared.poll_flush(cx));
        (self.pause, self.flushed_at) = (None, Some(Instant::now()));
        if flushed.is_ok() { Poll::Pending } else { Poll::Ready(()) }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    async fn drive(mut flusher: Flusher<DuplexStream>, connection: impl Future) {
        let mut connection = pin!(connection);
        poll_fn(|cx| flusher.poll_connection(connection.as_mut(), cx)).await;
    }

    #[tokio::test]
    async fn frames_are_sent_together_once_a_busy_connection_has_paused() {
        let (near, mut far) = duplex(1024);
        let (mut stream, mut flusher) = batch_writes(near);
        flusher.flushed_at = Some(Instant::now() + Duration::from_secs(3600));
        for frame in [b"a", b"b"] {
            stream.write_all(frame).await.expect("buffered");
            stream.flush().await.expect("ignored");
        }
        assert!(far.read_u8().now_or_never().is_none());
        tokio::spawn(drive(flusher, pending::<()>()));
        assert_eq!(far.read(&mut [0; 8]).await.expect("read"), 2);
    }

    #[tokio::test]
    async fn a_slow_reader_gets_frames_of_all_sizes_in_order() {
        let sizes = [1, 15_000, 15_000, 15_000, 15_000, 15_000, 200_000, 9, BATCH_BYTES_MAX, 5];
        let frames: Vec<Vec<u8>> = sizes.into_iter().zip(0..).map(|(size, byte)| vec![byte; size]).collect();
        let (expected, mut received) = (frames.concat(), Vec::new());
        let (near, mut far) = duplex(777);
        let (mut stream, flusher) = batch_writes(near);
        tokio::spawn(drive(flusher, async move {
            for frame in frames {
                stream.write_all(&frame).await.expect("written");
                assert!(stream.0.lock().buffer.len() <= BATCH_BYTES_MAX);
            }
            stream.shutdown().await
        }));
        far.read_to_end(&mut received).await.expect("read");
        assert!(received == expected);
    }

    #[tokio::test]
    async fn a_failed_write_ends_the_connection() {
        let (mut stream, flusher) = batch_writes(duplex(8).0);
        stream.write_all(b"a").await.expect("buffered");
        assert!(drive(flusher, pending::<()>()).now_or_never().is_some());
    }
}
