//! The forwarder: it accepts TCP connections on loopback, and relays their bytes to the master that gets the pair's
//! requests. A kubeconfig can name only one server; on the hosts of a cluster it names the forwarder.
//!
//! A connection is closed when its master is lost, and the client then reconnects. A move ends none. If the node drops a
//! master that still serves, the connection stays open until its client pauses, so that pending requests get their responses.

use std::sync::Arc;
use std::time::Duration;

use knarr_standby::LinkId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::link::check_anew;
use super::route::leads_to;
use super::{Shared, Target};

/// Maximum number of concurrent connections.
const CONNECTIONS_MAX: usize = 4_096;
const BUFFER_BYTES: usize = 8 << 10;
/// How long a new connection waits for a master.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a connection that a master has refused waits for another master.
const REROUTE_WAIT: Duration = Duration::from_secs(2);
/// A connection is closed once its master has counted as lost for this long. A short false alarm ends no session.
const LOST_FOR: Duration = Duration::from_millis(1_500);
/// A client that sends nothing for this long has paused.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a busy connection may stay at a master that the node has left. A stopping master closes it earlier.
const LEFT_GRACE: Duration = Duration::from_secs(60);
/// The pause after accepting has failed, probably because too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Relays connections. They all end when the future is dropped.
pub(super) async fn accept(shared: Arc<Shared>, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) if connections.len() < CONNECTIONS_MAX => {
                    connections.spawn(forward(shared.clone(), client));
                }
                Ok(_) => {}
                Err(_) => sleep(ACCEPT_PAUSE).await,
            },
        }
    }
}

async fn forward(shared: Arc<Shared>, mut client: TcpStream) {
    let Ok(Some((mut server, link))) = timeout(CONNECT_TIMEOUT, connect(&shared)).await else { return };
    // Ignore errors: without TCP_NODELAY the connection is only slower.
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let sent = Notify::new();
    let left = async {
        shared.wait_until(|routes| !routes.open.contains(&link)).await;
        let paused = async { while timeout(PAUSE, sent.notified()).await.is_ok() {} };
        let _ = timeout(LEFT_GRACE, paused).await;
    };
    tokio::select! {
        // Whichever side failed, the other one notices the closed connection.
        _ = copy_both_ways(&mut client, &mut server, &sent) => {}
        () = left => {}
        () = wait_until_lost(&shared, link) => {}
    }
}

async fn connect(shared: &Shared) -> Option<(TcpStream, LinkId)> {
    loop {
        let target = shared.target(|routes| &routes.requests).await.ok()?;
        let rerouted = || shared.wait_until(|routes| !leads_to(&routes.requests, target.link));
        let slow = async {
            sleep(PAUSE).await;
            shared.suspect(target.link);
            std::future::pending().await
        };
        let connected = tokio::select! {
            connected = connect_within_group(shared, &target) => connected,
            connected = slow => connected,
            () = rerouted() => continue,
        };
        if let Some(server) = connected {
            return Some((server, target.link));
        }
        shared.suspect(target.link);
        timeout(REROUTE_WAIT, rerouted()).await.ok()?;
    }
}

/// The pair knows only who is at the other end of its own connection. The address may have passed to a master of an
/// earlier group since, for example in a virtual machine that was rolled back.
async fn connect_within_group(shared: &Shared, target: &Target) -> Option<TcpStream> {
    if let Some(group) = shared.group_with_predecessors() {
        let (theirs, _) = check_anew(target).await.ok()?.member.unzip();
        group.admits(theirs.as_ref()).then_some(())?;
    }
    TcpStream::connect(&*target.address).await.ok()
}

async fn wait_until_lost(shared: &Shared, link: LinkId) {
    loop {
        shared.wait_until(|routes| routes.lost.contains(&link)).await;
        if timeout(LOST_FOR, shared.wait_until(|routes| !routes.lost.contains(&link))).await.is_err() {
            return;
        }
    }
}

/// Copies bytes until both directions have ended. Notifies `sent` whenever the client sends some.
async fn copy_both_ways(client: &mut TcpStream, server: &mut TcpStream, sent: &Notify) -> std::io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
    let requests = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let count @ 1.. = from_client.read(&mut buffer).await? {
            sent.notify_one();
            to_server.write_all(&buffer[..count]).await?;
        }
        to_server.shutdown().await
    };
    let responses = async {
        tokio::io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(requests, responses).map(|_| ())
}
