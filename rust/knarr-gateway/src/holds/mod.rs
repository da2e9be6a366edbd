//! The requests that nodes hold open to hear when they must move. The roster of knarr-standby decides what each gets.

mod body;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_metrics::{write_header, write_sample};
use knarr_standby::{Handover, Message, Notice, Role, Roster};
use knarr_store::{Change, KeySpace, Record, Sink};
use knarr_value::stored;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use crate::conn::coalescing::PendingWrites;
use crate::wire::body::ReplyBody;
use body::{HoldBody, Mailbox};

const PODS: &[u8] = b"core/pods/";

/// The other masters.
#[derive(Clone)]
pub(crate) struct Peers {
    pub tls: Arc<ClientConfig>,
    pub addresses: Vec<SocketAddr>,
}

/// The holds of a server.
pub struct Holds {
    roster: Mutex<Roster<Arc<Mailbox>>>,
    pub(crate) started: Instant,
    /// Wakes the task, because the roster has new work.
    changed: Notify,
    pub(crate) peers: watch::Sender<Option<Peers>>,
    pub(crate) handover: Mutex<Option<Handover>>,
    pub(crate) is_running: AtomicBool,
}

impl Default for Holds {
    fn default() -> Self {
        Self {
            roster: Mutex::default(),
            started: Instant::now(),
            changed: Notify::new(),
            peers: watch::Sender::new(None),
            handover: Mutex::default(),
            is_running: AtomicBool::new(false),
        }
    }
}

impl Holds {
    /// Sets the other masters. `tls` must trust the cluster's CA.
    pub fn set_peers(&self, tls: Arc<ClientConfig>, addresses: Vec<SocketAddr>) {
        self.peers.send_replace(Some(Peers { tls, addresses }));
    }

    /// The number of nodes with this master as their primary, and as their standby.
    pub fn counts(&self) -> (usize, usize) {
        self.roster.lock().counts()
    }

    pub(crate) fn write_metrics(&self, out: &mut String) {
        let (name, (primaries, standbys)) = ("knarr_standby_nodes", self.counts());
        write_header(out, name, "gauge", "Nodes that use this master, by its role for them.");
        write_sample(out, name, "role=\"primary\"", primaries);
        write_sample(out, name, "role=\"standby\"", standbys);
    }

    /// Changes the roster, and wakes the task if that has brought its next tick forward.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Roster<Arc<Mailbox>>, Duration) -> T) -> T {
        let mut roster = self.roster.lock();
        let before = roster.next_tick();
        let result = change(&mut roster, self.started.elapsed());
        if roster.next_tick().is_some_and(|due| before.is_none_or(|before| due < before)) {
            self.changed.notify_one();
        }
        result
    }

    /// Adds a hold, and returns its response. Returns None if too many clients that are not nodes have one.
    pub(crate) fn open(self: &Arc<Self>, node: Option<&str>, role: Role, writes: PendingWrites) -> Option<ReplyBody> {
        let mailbox = Arc::new(Mailbox::default());
        let id = self.update(|roster, now| {
            mailbox.put_status(status_line(roster));
            roster.open(node, role, mailbox.clone(), now)
        })?;
        if !self.is_running.load(Ordering::SeqCst) {
            mailbox.end();
        }
        let holds = self.clone();
        Some(ReplyBody::Stream(Box::pin(HoldBody::new(mailbox, writes, move || holds.roster.lock().close(id)))))
    }

    /// Ends all holds, and those that are opened later.
    pub(crate) fn end_all(&self) {
        self.is_running.store(false, Ordering::SeqCst);
        self.roster.lock().recipients().for_each(|mailbox| mailbox.end());
    }

    /// Sends the roster's messages when they are due.
    pub(crate) async fn keep_ticking(&self) {
        loop {
            let due = self.roster.lock().next_tick();
            let Some(due) = due.map(|due| Instant::now().max(self.started + due)) else {
                self.changed.notified().await;
                continue;
            };
            tokio::select! {
                biased;
                () = sleep_until(due) => self.tick(due.elapsed()),
                () = self.changed.notified() => {}
            }
        }
    }

    fn tick(&self, lateness: Duration) {
        let mut roster = self.roster.lock();
        let messages = roster.tick(self.started.elapsed(), lateness);
        let status = status_line(&roster);
        drop(roster);
        for (mailbox, message) in messages {
            match message {
                Message::Status => mailbox.put_status(status.clone()),
                Message::Call => mailbox.put_call(),
                Message::End => mailbox.end(),
            }
        }
    }
}

fn status_line(roster: &Roster<Arc<Mailbox>>) -> Bytes {
    Notice::Status(roster.status().clone()).to_string().into()
}

/// The node of a pod, and whether the pod is being deleted.
fn placement(record: Option<&Arc<Record>>) -> Option<(&str, bool)> {
    let stored = stored::decode(&record?.value).ok()?;
    Some((stored.field("spec.nodeName").filter(|node| !node.is_empty())?, stored.is_deleting()))
}

/// Notices the pods that a node must start or stop.
impl Sink for Holds {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        for change in changes.iter().filter(|change| space == KeySpace::Cluster && change.key.starts_with(PODS)) {
            let (before, after) = (placement(change.previous.as_ref()), placement(change.record.as_ref()));
            if let Some((node, _)) = after.or(before).filter(|_| before != after) {
                self.update(|roster, now| roster.record_pod_change(node, now));
            }
        }
    }
}
