//! The server side of a connection between members: it authenticates the caller, then passes frames to the Raft thread.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use knarr_base::{BoxFuture, MemberId};
use knarr_raft::{Hello, Refusal, SnapshotPiece, SnapshotReceiver};
use knarr_store::OLDEST_PEER_LEVEL;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::frame::{self, Stream};
use super::tls::{self, Connection};
use super::{TransportContext, TransportEvent};

/// The timeout for a caller to identify itself.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a failed accept (too many open files), which gives other tasks time to close files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// For each member, the number of open connections from it and the address that the member announced.
type OpenConnections = Arc<Mutex<HashMap<MemberId, (usize, String)>>>;

/// Accepts connections until the runtime ends.
pub async fn accept(context: Arc<TransportContext>, listener: TcpListener) {
    let open = OpenConnections::default();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(Box::pin(serve(context.clone(), open.clone(), stream)) as BoxFuture<()>);
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn serve(context: Arc<TransportContext>, open: OpenConnections, stream: TcpStream) {
    // Make the connection fail if the caller's host is cut off. Otherwise the dead connection would stay registered
    // forever, and would hide the caller's later disconnects.
    let _ = super::configure_socket(&stream);
    let greeted = timeout(HELLO_TIMEOUT, handshake(&context, &open, stream)).await;
    // Drop the connection if the caller could not be authenticated, or was rejected.
    let Ok(Ok((Connection { stream, trust }, from))) = greeted else { return };
    // Ignore the error, because the connection must be unregistered no matter how it ends.
    let _ = trust.run_while_trusted(unconstrained(receive_frames(&context, stream))).await;
    let last = {
        let mut open = open.lock();
        let (count, _) = open.entry(from).or_default();
        *count -= 1;
        *count == 0
    };
    if last {
        (context.inbox)(TransportEvent::Disconnected(from));
    }
}

/// Registers a connection. Returns false if the member is already connected from another address. That happens if the
/// member was cloned or has just moved.
fn register_connection(open: &OpenConnections, from: MemberId, address: &str) -> bool {
    let mut open = open.lock();
    let (count, known) = open.entry(from).or_default();
    if *count > 0 && known != address {
        return false;
    }
    *count += 1;
    address.clone_into(known);
    true
}

/// Logs the refusal of a member only once, because the member calls again twice a second.
fn log_old_member(context: &TransportContext, member: MemberId, address: &str) {
    if context.old_members.lock().insert(member) {
        tracing::error!(address, "refused a master that is older than knarr 0.6: upgrade all masters to 0.6 first");
    }
}

/// Authenticates the caller and counts the connection.
async fn handshake(
    context: &TransportContext,
    open: &OpenConnections,
    stream: TcpStream,
) -> std::io::Result<(Connection, MemberId)> {
    let Connection { mut stream, trust } = tls::accept(context.tls.as_ref(), stream).await?;
    let (kind, body) = frame::read(&mut stream).await?;
    let hello = Hello::decode(body).map_err(std::io::Error::other)?;
    if kind != frame::HELLO {
        return Err(std::io::ErrorKind::InvalidData.into());
    }
    let from = MemberId(hello.from);
    let refusal = {
        let membership = context.membership.read();
        if hello.cluster != membership.cluster {
            Some(Refusal::ANOTHER_CLUSTER)
        } else if MemberId(hello.to) != context.member {
            Some(Refusal::ANOTHER_MEMBER)
        } else if membership.was_removed(from) {
            Some(Refusal::REMOVED)
        } else if hello.level < OLDEST_PEER_LEVEL {
            log_old_member(context, from, &hello.address);
            Some(Refusal::OLD_RELEASE)
        } else {
            (!register_connection(open, from, &hello.address)).then_some(Refusal::ANOTHER_MEMBER)
        }
    };
    if let Some(refusal) = refusal {
        frame::write(&mut stream, frame::REFUSAL, &refusal.encode_to_vec()).await?;
        stream.shutdown().await?;
        return Err(std::io::ErrorKind::PermissionDenied.into());
    }
    (context.inbox)(TransportEvent::Connected { by: from, level: hello.level, address: hello.address });
    Ok((Connection { stream, trust }, from))
}

async fn receive_frames(context: &TransportContext, mut stream: Box<dyn Stream>) -> std::io::Result<()> {
    let mut incoming: Option<SnapshotReceiver> = None;
    loop {
        match frame::read(&mut stream).await? {
            (frame::MESSAGE, body) => match incoming.take() {
                None => (context.inbox)(TransportEvent::Message(body)),
                Some(whole) => {
                    let received = tokio::task::spawn_blocking(move || whole.finish()).await?;
                    let (answer, taken) = oneshot::channel();
                    (context.inbox)(TransportEvent::Snapshot(body, received.map_err(std::io::Error::other)?, answer));
                    taken.await.map_err(std::io::Error::other)?;
                    frame::write(&mut stream, frame::SNAPSHOT_ACK, &[]).await?;
                    stream.flush().await?;
                }
            },
            (frame::PIECE, body) => {
                let piece = SnapshotPiece::decode(body).map_err(std::io::Error::other)?;
                let (disk, before) = (context.disk.clone(), incoming.take());
                let write = move || -> Result<_, knarr_base::DiskError> {
                    let mut incoming = before.map_or_else(|| SnapshotReceiver::new(disk), Ok)?;
                    let next = incoming.write_piece(&piece)?;
                    Ok(next.then_some(incoming))
                };
                incoming = tokio::task::spawn_blocking(write).await?.map_err(std::io::Error::other)?;
                if incoming.is_none() {
                    return Err(std::io::ErrorKind::InvalidData.into());
                }
            }
            _ => return Err(std::io::ErrorKind::InvalidData.into()),
        }
    }
}
