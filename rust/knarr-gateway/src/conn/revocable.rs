//! Ends the connections on which a revoked credential was used.
//!
//! New requests with the credential get 401 at once. The connection is first shut down gracefully, so that responses in
//! flight still arrive. Then its socket is made to fail. That also ends watches, and upgraded streams, which outlive
//! the connection's task.

use std::io::{ErrorKind, IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, watch};

use crate::authn::revocation::Credential;

/// The time between the graceful shutdown and the failure of the socket.
const GRACE: Duration = Duration::from_secs(1);
/// Maximum number of credentials tracked per connection. Only a proxy for many nodes would exceed it.
const CREDENTIALS_MAX: usize = 32;

/// The credentials used on one connection, and the state of its shutdown.
#[derive(Default)]
pub struct ConnectionCredentials {
    credentials: Mutex<Vec<Credential>>,
    is_ending: AtomicBool,
    ending: Notify,
    is_severed: AtomicBool,
    reader: AtomicWaker,
}

impl ConnectionCredentials {
    /// Tracks a credential, so that the connection ends if the credential is revoked.
    pub fn add(&self, credential: &Credential) {
        let mut credentials = self.credentials.lock();
        if credentials.len() < CREDENTIALS_MAX && !credentials.iter().any(|known| known.is_revoked_with(credential)) {
            credentials.push(credential.clone());
        }
    }

    /// Waits until the connection should end.
    pub async fn wait_for_revocation(&self) {
        self.ending.notified().await;
    }

    /// Closes the connection in two steps if a credential is revoked. The first call starts a graceful shutdown and
    /// returns true. The next call makes the socket fail.
    fn close_if_revoked(&self) -> bool {
        if !self.credentials.lock().iter().any(Credential::is_revoked) {
            return false;
        }
        if !self.is_ending.swap(true, Ordering::Relaxed) {
            self.ending.notify_one();
            return true;
        }
        self.is_severed.store(true, Ordering::Release);
        self.reader.wake();
        false
    }

    fn fail_if_revoked(&self) -> Result<()> {
        if self.is_severed.load(Ordering::Acquire) { Err(ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

/// Checks all connections after each change of the trusted CAs or the revocations. Returns only when the sender of
/// either channel is dropped.
pub async fn close_revoked_connections(
    list_credentials: impl Fn() -> Vec<Arc<ConnectionCredentials>>,
    mut changes: [watch::Receiver<()>; 2],
) {
    let [authorities, revocations] = &mut changes;
    loop {
        let changed = tokio::select! {
            changed = authorities.changed() => changed,
            changed = revocations.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
        loop {
            let ending = list_credentials().iter().filter(|credentials| credentials.close_if_revoked()).count();
            // Sleep even if no connection is closing. Each host that joins changes the revocations, and a thousand
            // joins must not cause a thousand scans of all connections.
            tokio::time::sleep(if ending == 0 { GRACE / 10 } else { GRACE }).await;
            if ending == 0 {
                break;
            }
        }
    }
}

/// A stream that fails after one of its credentials was revoked.
pub struct RevocableStream<S> {
    pub stream: S,
    pub credentials: Arc<ConnectionCredentials>,
}

impl<S: AsyncRead + Unpin> AsyncRead for RevocableStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        self.credentials.reader.register(cx.waker());
        self.credentials.fail_if_revoked()?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for RevocableStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        self.credentials.fail_if_revoked()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        self.credentials.fail_if_revoked()?;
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
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::authn::revocation::Issuer;

    #[tokio::test]
    async fn a_revoked_stream_is_asked_to_end_and_then_fails() {
        let (credentials, issuer) = (Arc::new(ConnectionCredentials::default()), Issuer::default());
        credentials.add(&Credential { issuer: issuer.clone(), holder: None });
        let (near, _far) = tokio::io::duplex(16);
        let (mut reader, mut writer) =
            tokio::io::split(RevocableStream { stream: near, credentials: credentials.clone() });
        let reading = tokio::spawn(async move { reader.read_u8().await });
        tokio::task::yield_now().await;
        assert!(!credentials.close_if_revoked());
        issuer.retire();
        assert!(credentials.close_if_revoked() && credentials.wait_for_revocation().now_or_never().is_some());
        assert!(writer.write_all(b"a").await.is_ok());
        assert!(!credentials.close_if_revoked());
        assert!(reading.await.expect("no panic").is_err() && writer.write_all(b"b").await.is_err());
    }
}
