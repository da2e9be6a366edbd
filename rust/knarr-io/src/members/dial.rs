//! The client side of a connection between members. It connects, sends Hello, and then sends the Raft messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{File, MemberId};
use knarr_raft::{Hello, Refusal, SnapshotPiece};
use prost::Message as _;
use tokio::io::{AsyncRead, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::{debug, info, warn};

use super::frame::{self, Stream};
use super::tls::{self, Connection};
use super::{TransportContext, TransportEvent};

/// The timeout for establishing a connection, including the certificates' check.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_PAUSE_MIN: Duration = Duration::from_millis(20);
const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(500);
/// An outage is logged after this many consecutive failures, that is, after at least 2 s.
const OUTAGE_FAILURES: u64 = 8;
/// Bytes of a snapshot file per message.
const PIECE_BYTES: usize = 1 << 20;

async fn dial(context: &TransportContext, to: MemberId, address: &str) -> std::io::Result<Connection> {
    let open = async {
        let Connection { mut stream, trust } = tls::connect(context.tls.as_ref(), address).await?;
        let cluster = context.membership.read().cluster;
        let (from, address) = (context.member.0, context.address.clone());
        let hello = Hello { cluster, from, to: to.0, level: context.level, address };
        frame::write(&mut stream, frame::HELLO, &hello.encode_to_vec()).await?;
        stream.flush().await?;
        Ok(Connection { stream, trust })
    };
    timeout(DIAL_TIMEOUT, open).await?
}

/// Sends messages to a member until its route is dropped.
pub async fn run_route(
    context: Arc<TransportContext>,
    to: MemberId,
    address: String,
    mut messages: mpsc::Receiver<Vec<u8>>,
) {
    let mut pause = RECONNECT_PAUSE_MIN;
    let mut failures = 0;
    loop {
        let error = match dial(&context, to, &address).await {
            Ok(Connection { stream, trust }) => {
                let connected = std::time::Instant::now();
                let (reader, writer) = tokio::io::split(stream);
                let writing = trust.run_while_trusted(async { Ok(write_messages(writer, &mut messages).await) });
                let log_recovery = async {
                    tokio::time::sleep(RECONNECT_PAUSE_MAX).await;
                    if std::mem::take(&mut failures) >= OUTAGE_FAILURES {
                        info!(member = context.member.0, peer = to.0, address, "connected to peer again");
                    }
                    std::future::pending().await
                };
                let refusal = tokio::select! {
                    ended = writing => if matches!(ended, Ok(true)) { return } else { None },
                    refusal = read_refusal(&context, reader) => refusal,
                    never = log_recovery => never,
                };
                // Back off after short-lived connections, because a peer that rejects us closes them at once.
                pause = if connected.elapsed() > RECONNECT_PAUSE_MAX {
                    RECONNECT_PAUSE_MIN
                } else {
                    (pause * 2).min(RECONNECT_PAUSE_MAX)
                };
                std::io::Error::other(close_reason(refusal))
            }
            Err(error) => {
                pause = (pause * 2).min(RECONNECT_PAUSE_MAX);
                error
            }
        };
        failures += 1;
        if failures == OUTAGE_FAILURES {
            warn!(member = context.member.0, peer = to.0, address, %error, "cannot connect to peer");
        } else {
            debug!(member = context.member.0, peer = to.0, address, %error, "connection to peer failed");
        }
        (context.inbox)(TransportEvent::Unreachable(to));
        tokio::time::sleep(pause).await;
        // Discard the waiting messages, because they are outdated: Raft sends what is needed now.
        while messages.try_recv().is_ok() {}
        if messages.is_closed() {
            return;
        }
    }
}

/// Writes messages as they arrive, and flushes once for all that are waiting. Returns true if the route was dropped.
async fn write_messages(writer: impl tokio::io::AsyncWrite + Unpin, messages: &mut mpsc::Receiver<Vec<u8>>) -> bool {
    let mut writer = BufWriter::with_capacity(64 << 10, writer);
    while let Some(message) = messages.recv().await {
        let mut next = Some(message);
        while let Some(message) = next {
            if frame::write(&mut writer, frame::MESSAGE, &message).await.is_err() {
                return false;
            }
            next = messages.try_recv().ok();
        }
        if writer.flush().await.is_err() {
            return false;
        }
    }
    true
}

/// Waits until the peer closes the connection, and returns its reason. The peer sends nothing else.
async fn read_refusal(context: &TransportContext, mut reader: impl AsyncRead + Unpin) -> Option<Refusal> {
    let Ok((frame::REFUSAL, body)) = frame::read(&mut reader).await else { return None };
    let refusal = Refusal::decode(body).ok()?;
    if refusal == Refusal::REMOVED {
        (context.inbox)(TransportEvent::Removed);
    }
    Some(refusal)
}

fn close_reason(refusal: Option<Refusal>) -> &'static str {
    match refusal {
        Some(Refusal::ANOTHER_CLUSTER) => "the peer belongs to another cluster",
        Some(Refusal::REMOVED) => "this member was removed from the group",
        Some(Refusal::ANOTHER_MEMBER) => "another member has that address, or a copy of this member is connected",
        Some(Refusal::OLD_RELEASE) => "the peer runs a release that cannot work with this older one",
        _ => "the connection was closed",
    }
}

/// Sends a snapshot over a separate connection: first the file in pieces, then the snapshot's Raft message.
pub async fn send_snapshot(
    context: Arc<TransportContext>,
    to: MemberId,
    address: String,
    message: Vec<u8>,
    file: Box<dyn File>,
    failed: Arc<AtomicBool>,
) {
    let result = match dial(&context, to, &address).await {
        Ok(Connection { stream, trust }) => trust.run_while_trusted(send_file(stream, &message, file)).await,
        Err(error) => Err(error),
    };
    let failed_before = failed.swap(result.is_err(), Ordering::Relaxed);
    match &result {
        Ok(()) => info!(member = context.member.0, peer = to.0, address, "snapshot sent"),
        Err(_) if failed_before => {}
        Err(error) => warn!(member = context.member.0, peer = to.0, address, %error, "cannot send a snapshot"),
    }
    (context.inbox)(TransportEvent::SnapshotSent(to, result.is_ok()));
}

async fn send_file(mut stream: Box<dyn Stream>, message: &[u8], mut file: Box<dyn File>) -> std::io::Result<()> {
    let mut offset = 0;
    loop {
        // Read on a blocking thread, because the current thread may also send a snapshot to another member.
        let read = move || {
            let mut data = vec![0; PIECE_BYTES];
            let count = file.read_at(offset, &mut data).map_err(std::io::Error::other)?;
            data.truncate(count);
            Ok::<_, std::io::Error>((file, Bytes::from(data)))
        };
        let (back, data) = tokio::task::spawn_blocking(read).await??;
        file = back;
        if data.is_empty() {
            break;
        }
        let length = data.len() as u64;
        frame::write(&mut stream, frame::PIECE, &SnapshotPiece { offset, data }.encode_to_vec()).await?;
        offset += length;
    }
    frame::write(&mut stream, frame::MESSAGE, message).await?;
    stream.flush().await?;
    match frame::read(&mut stream).await? {
        (frame::SNAPSHOT_ACK, _) => Ok(()),
        _ => Err(std::io::ErrorKind::InvalidData.into()),
    }
}
