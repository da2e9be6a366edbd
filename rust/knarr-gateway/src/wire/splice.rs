//! Copies bytes between two upgraded connections, and ends connections without losing data.
//!
//! If a closed socket receives a byte, the kernel resets the connection and discards all unsent data. Peers may send
//! pings at any time. So a socket is closed only after its peer has closed, or has been silent for a long time.

use std::time::Duration;

use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Bytes that are read at once.
pub const READ_BYTES: usize = 64 << 10;
/// How long a client may be silent while it reads the last output. A client that keeps sending pings never times out.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(300);
/// How long a backend may be silent after its client has finished. Without this limit, a silent command would keep the
/// session open for ever.
const BACKEND_SILENCE_MAX: Duration = Duration::from_secs(5);
const DISCARD_BYTES: usize = 4 << 10;

/// Writes all bytes and flushes, because TLS may otherwise leave some of them in its buffer.
pub async fn write_and_flush(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Ends a client's connection once the client has read all output.
pub async fn close_client(mut client: impl AsyncRead + AsyncWrite + Unpin) {
    // Ignore errors: the client may have disconnected.
    let _ = timeout(CLIENT_SILENCE_MAX, client.shutdown()).await;
    discard_input(&mut client, CLIENT_SILENCE_MAX).await;
}

/// Ends the connection to a backend after the client has left. The backend gets time to read the last input.
pub async fn close_backend(mut backend: impl AsyncRead + AsyncWrite + Unpin) {
    // Ignore errors: the backend may have disconnected.
    let _ = timeout(CLIENT_SILENCE_MAX, backend.shutdown()).await;
    let _ = timeout(BACKEND_SILENCE_MAX, discard_input(&mut backend, BACKEND_SILENCE_MAX)).await;
}

async fn discard_input(from: &mut (impl AsyncRead + Unpin), silence_max: Duration) {
    let mut buffer = vec![0; DISCARD_BYTES];
    while let Ok(Ok(1..)) = timeout(silence_max, from.read(&mut buffer)).await {}
}

/// Copies bytes in both directions until both have ended, or the client has left.
pub async fn splice(client: OnUpgrade, backend: Upgraded) {
    let Ok(client) = client.await else { return };
    copy_both_ways(TokioIo::new(client), TokioIo::new(backend), BACKEND_SILENCE_MAX).await;
}

async fn copy_both_ways(
    client: impl AsyncRead + AsyncWrite,
    backend: impl AsyncRead + AsyncWrite + Unpin,
    backend_silence_max: Duration,
) {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_backend, mut to_backend) = tokio::io::split(backend);
    let (client_ended, backend_ended) = (Notify::new(), Notify::new());
    let input = async {
        if copy(&mut from_client, &mut to_backend, &backend_ended, CLIENT_SILENCE_MAX).await.is_err() {
            // The backend has stopped reading. Keep the client's socket open and discard its input, because the
            // backend's output may still be on the way to the client.
            discard_input(&mut from_client, CLIENT_SILENCE_MAX).await;
        }
        client_ended.notify_one();
        Ok(())
    };
    let output = async {
        let copied = copy(&mut from_backend, &mut to_client, &client_ended, backend_silence_max).await;
        backend_ended.notify_one();
        copied
    };
    if tokio::try_join!(input, output).is_err() {
        drop((from_client, to_client));
        close_backend(from_backend.unsplit(to_backend)).await;
    }
}

/// Copies one direction, and forwards its EOF. Once the other direction has ended, silence counts as EOF too.
/// Only write errors are returned.
async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    other_ended: &Notify,
    silence_max: Duration,
) -> std::io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    let mut is_last_direction = false;
    loop {
        let count = tokio::select! {
            biased;
            read = from.read(&mut buffer) => read.unwrap_or(0),
            () = other_ended.notified() => {
                is_last_direction = true;
                continue;
            }
            () = sleep(silence_max), if is_last_direction => 0,
        };
        if count == 0 {
            return to.shutdown().await;
        }
        write_and_flush(to, &buffer[..count]).await?;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn a_session_ends_with_its_client_even_if_the_backend_stays() {
        let ((mut client, near), (far, mut backend)) = (duplex(64), duplex(64));
        client.write_all(b"last").await.expect("written");
        drop(client);
        copy_both_ways(near, far, Duration::ZERO).await;
        let mut received = String::new();
        backend.read_to_string(&mut received).await.expect("closed");
        assert_eq!(received, "last");
    }

    #[tokio::test]
    async fn all_output_reaches_a_client_that_sends_after_the_backend_has_closed() {
        let ((mut client, near), (far, mut backend)) = (duplex(4), duplex(64));
        backend.write_all(&[7; 64]).await.expect("written");
        drop(backend);
        let copying = tokio::spawn(copy_both_ways(near, far, Duration::ZERO));
        for _ in 0..64 {
            client.write_all(b"ping").await.expect("still open");
            assert_eq!(client.read_u8().await.expect("output"), 7);
        }
        assert!(client.read_u8().await.is_err());
        drop(client);
        copying.await.expect("ended");
    }

    #[tokio::test]
    async fn a_client_that_has_finished_sending_may_read_slowly() {
        let ((mut client, near), (far, mut backend)) = (duplex(4), duplex(64));
        backend.write_all(&[7; 64]).await.expect("written");
        client.shutdown().await.expect("closed");
        tokio::spawn(copy_both_ways(near, far, Duration::ZERO));
        sleep(Duration::from_millis(20)).await;
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.expect("output");
        assert_eq!(received, [7; 64]);
    }
}
