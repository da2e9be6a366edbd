//! Relays an exec, attach or port-forward between the node's client and the runtime's streaming server.
//!
//! This relay is the last hop before the runtime. So it must protect the runtime, no matter how the client, the master
//! or the link between them goes away. [`Intermediary`] describes the dangers.

use std::time::Duration;

use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use knarr_stream::spdy::Intermediary;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::wire::splice::{READ_BYTES, close_backend, close_client, write_and_flush};

/// How long the runtime may take to reply to a stream. A busy host needs seconds.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// The runtime counts as idle when it has sent nothing for this long.
const IDLE_AFTER: Duration = Duration::from_millis(100);
/// How long a view-only client may go without reading. While the client does not read, the container cannot write.
pub const WATCHER_STALL_MAX: Duration = Duration::from_secs(60);

/// Who ended a session.
#[derive(Debug, PartialEq, Eq)]
enum Ender {
    Client,
    Runtime,
}

/// Relays until one side has ended. `stall_max`: how long the client may go without reading.
pub async fn relay(client: OnUpgrade, runtime: Upgraded, stall_max: Duration, path: &str) {
    if let Ok(client) = client.await {
        relay_streams(TokioIo::new(client), TokioIo::new(runtime), stall_max, path).await;
    }
}

async fn relay_streams(
    client: impl AsyncRead + AsyncWrite + Unpin,
    runtime: impl AsyncRead + AsyncWrite + Unpin,
    stall_max: Duration,
    path: &str,
) {
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_runtime, mut to_runtime) = tokio::io::split(runtime);
    let session = Session { frames: Mutex::default(), is_runtime_idle: watch::Sender::new(false), stall_max, path };
    let ender = tokio::select! {
        () = session.copy_input(&mut from_client, &mut to_runtime) => Ender::Client,
        ender = session.copy_output(&mut from_runtime, &mut to_client) => ender,
    };
    let client = from_client.unsplit(to_client);
    let mut runtime = from_runtime.unsplit(to_runtime);
    if ender == Ender::Runtime {
        drop(runtime);
        return close_client(client).await;
    }
    drop(client);
    if timeout(REPLY_TIMEOUT, session.wait_for_replies(&mut runtime)).await.is_err() {
        tracing::warn!(path, "the runtime has not replied to a stream whose client has left");
    }
    close_backend(runtime).await;
}

struct Session<'a> {
    frames: Mutex<Intermediary>,
    is_runtime_idle: watch::Sender<bool>,
    stall_max: Duration,
    path: &'a str,
}

impl Session<'_> {
    /// Copies the client's frames to the runtime. Returns when the client has left.
    async fn copy_input(&self, client: &mut (impl AsyncRead + Unpin), runtime: &mut (impl AsyncWrite + Unpin)) {
        let mut buffer = vec![0; READ_BYTES];
        let mut is_runtime_idle = self.is_runtime_idle.subscribe();
        while !self.frames.lock().has_client_left() {
            let holds_pings = self.frames.lock().holds_pings();
            let frames = tokio::select! {
                read = client.read(&mut buffer) => {
                    let Ok(count @ 1..) = read else { return };
                    let Ok(frames) = self.frames.lock().receive_from_client(&buffer[..count]) else { return };
                    frames
                }
                _ = is_runtime_idle.wait_for(|is_idle| *is_idle), if holds_pings => self.frames.lock().take_pings(),
            };
            // Ignore errors: the other direction delivers the rest of the output, and then ends the session.
            let _ = write_and_flush(runtime, &frames).await;
        }
    }

    async fn copy_output(
        &self,
        runtime: &mut (impl AsyncRead + Unpin),
        client: &mut (impl AsyncWrite + Unpin),
    ) -> Ender {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let Ok(count @ 1..) = self.read_output(runtime, &mut buffer).await else { return Ender::Runtime };
            if self.frames.lock().observe_runtime(&buffer[..count]).is_err() {
                return Ender::Runtime;
            }
            match timeout(self.stall_max, write_and_flush(client, &buffer[..count])).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Ender::Client,
                Err(_) => {
                    tracing::warn!(path = self.path, "detached a client that does not read, and blocks the container");
                    return Ender::Client;
                }
            }
        }
    }

    /// Reads from the runtime. If the read takes longer than `IDLE_AFTER`, the runtime is marked as idle meanwhile.
    async fn read_output(&self, runtime: &mut (impl AsyncRead + Unpin), buffer: &mut [u8]) -> std::io::Result<usize> {
        if let Ok(read) = timeout(IDLE_AFTER, runtime.read(buffer)).await {
            return read;
        }
        self.is_runtime_idle.send_replace(true);
        let read = runtime.read(buffer).await;
        self.is_runtime_idle.send_replace(false);
        read
    }

    async fn wait_for_replies(&self, runtime: &mut (impl AsyncRead + Unpin)) {
        let mut buffer = vec![0; READ_BYTES];
        while self.frames.lock().awaits_replies() {
            let Ok(count @ 1..) = runtime.read(&mut buffer).await else { return };
            if self.frames.lock().observe_runtime(&buffer[..count]).is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use knarr_stream::spdy::{self, Event, Headers, Role};
    use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
    use tokio::task::JoinHandle;

    use super::*;

    /// How long a test waits before it concludes that the relay does nothing.
    const PAUSE: Duration = Duration::from_millis(300);

    struct Peer {
        socket: DuplexStream,
        session: spdy::Session,
    }

    impl Peer {
        async fn flush(&mut self) {
            self.socket.write_all(&self.session.take_output()).await.expect("written");
        }

        /// Reads once, and returns the decoded events. None at the end of the connection.
        async fn receive(&mut self) -> Option<Vec<Event>> {
            let mut buffer = vec![0; READ_BYTES];
            let count = self.socket.read(&mut buffer).await.expect("read");
            (count > 0).then(|| self.session.receive(&buffer[..count]).expect("valid"))
        }
    }

    /// Starts a client, a runtime and the relay between them. Returns once the runtime sees the client open stream 1.
    async fn start(stall_max: Duration) -> (Peer, Peer, JoinHandle<()>) {
        let ((client, near), (far, runtime)) = (duplex(256), duplex(1 << 20));
        let relay = tokio::spawn(relay_streams(near, far, stall_max, "/attach"));
        let mut client = Peer { socket: client, session: spdy::Session::new(Role::Client) };
        let mut runtime = Peer { socket: runtime, session: spdy::Session::new(Role::Server) };
        client.session.open(&Headers::default());
        client.flush().await;
        assert!(matches!(runtime.receive().await.as_deref(), Some([Event::Open { stream: 1, .. }])));
        (client, runtime, relay)
    }

    #[tokio::test]
    async fn the_runtime_sees_the_end_of_a_client_only_after_its_reply() {
        let (client, mut runtime, relay) = start(Duration::MAX).await;
        drop(client);
        assert!(timeout(PAUSE, runtime.receive()).await.is_err());
        runtime.session.reply(1, &Headers::default());
        runtime.flush().await;
        assert_eq!(runtime.receive().await, None);
        drop(runtime);
        relay.await.expect("ended");
    }

    #[tokio::test]
    async fn a_ping_reaches_the_runtime_only_after_its_output_was_read() {
        let (mut client, mut runtime, _relay) = start(Duration::MAX).await;
        runtime.session.reply(1, &Headers::default());
        runtime.session.send_data(1, &[7; 100_000]);
        runtime.session.finish(1);
        runtime.flush().await;
        client.receive().await;
        client.session.ping();
        client.flush().await;
        assert!(timeout(PAUSE, runtime.receive()).await.is_err());

        while !client.receive().await.expect("output").contains(&Event::Fin { stream: 1 }) {}
        runtime.receive().await;
        assert!(runtime.session.output_len() > 0, "the runtime responds to the ping");
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_is_detached() {
        let (_client, mut runtime, _relay) = start(Duration::from_millis(10)).await;
        runtime.session.reply(1, &Headers::default());
        runtime.session.send_data(1, &[7; 100_000]);
        runtime.flush().await;
        assert_eq!(runtime.receive().await, None);
    }
}
