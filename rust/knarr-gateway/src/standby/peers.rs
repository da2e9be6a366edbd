//! Probes the other masters' `/readyz`, at the port that nodes use. So the verdict does not depend on the store, and
//! covers a master whose store works while its API does not.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use knarr_standby::{BEAT, Peer, Readiness, Verdict};
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::time::{sleep, timeout};

use crate::gateway::Gateway;
use crate::holds::Peers;
use crate::readiness::Probe;

/// A probe is repeated on a new connection after this time, because the old one may be dead.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

type Results = Mutex<BTreeMap<SocketAddr, Peer>>;

/// Asks on the open connection, and if that fails on a new one.
async fn probe(open: &mut Option<Probe>, tls: &Arc<ClientConfig>, at: SocketAddr) -> std::io::Result<Readiness> {
    if let Some(mut known) = open.take()
        && let Ok(response) = known.check().await
    {
        *open = Some(known);
        return Ok(response);
    }
    let mut fresh = Probe::dial(tls.clone(), at).await?;
    let response = fresh.check().await?;
    *open = Some(fresh);
    Ok(response)
}

impl Gateway {
    pub(super) async fn watch_peers(&self) {
        let (mut listed, results) = (self.holds.peers.subscribe(), Results::default());
        loop {
            let peers = listed.borrow_and_update().clone();
            let addresses = peers.as_ref().map_or(&[][..], |peers| &peers.addresses);
            self.record(&results, |results| results.retain(|address, _| addresses.contains(address)));
            let watching = async {
                if let Some(Peers { tls, addresses }) = &peers {
                    join_all(addresses.iter().map(|address| self.watch_peer(tls, *address, &results))).await;
                }
                std::future::pending().await
            };
            tokio::select! {
                () = watching => {}
                // This cannot fail, because the sender is part of `self`.
                _ = listed.changed() => {}
            }
        }
    }

    async fn watch_peer(&self, tls: &Arc<ClientConfig>, address: SocketAddr, results: &Results) {
        let record = |change: &dyn Fn(&mut Peer)| self.record(results, |all| change(all.entry(address).or_default()));
        let beating = async {
            loop {
                sleep(BEAT).await;
                record(&Peer::beat);
            }
        };
        let probing = async {
            let mut open = None;
            loop {
                let next = sleep(BEAT);
                match timeout(PROBE_TIMEOUT, probe(&mut open, tls, address)).await {
                    Ok(Ok(response)) => record(&|peer| self.judge(peer, &response)),
                    Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => record(&Peer::record_gone),
                    // The cause may be on this host, so it counts only as a missed beat.
                    Ok(Err(_)) | Err(_) => {}
                }
                next.await;
            }
        };
        tokio::select! {
            biased;
            () = probing => {}
            () = beating => {}
        }
    }

    fn judge(&self, peer: &mut Peer, response: &Readiness) {
        match &response.member {
            Some((group, member)) if self.health.is_in_group(&group.id) => {
                peer.record_response(*member, response.state(), self.is_serving());
            }
            Some(_) => peer.record_gone(),
            None => {}
        }
    }

    /// Changes the results, and passes new verdicts on.
    fn record(&self, results: &Results, change: impl FnOnce(&mut BTreeMap<SocketAddr, Peer>)) {
        let verdicts = |results: &BTreeMap<SocketAddr, Peer>| -> Vec<_> {
            results.iter().filter_map(|(address, peer)| Some((*address, peer.verdict()?))).collect()
        };
        let mut results = results.lock();
        let before = verdicts(&results);
        change(&mut results);
        let after = verdicts(&results);
        if after == before {
            return;
        }
        for (master, (_, verdict)) in after.iter().filter(|verdict| !before.contains(verdict)) {
            match verdict {
                _ if before.iter().all(|(known, _)| known != master) => {}
                Verdict::Serving => tracing::info!(%master, "another master serves again"),
                Verdict::Leaving => tracing::info!(%master, "another master is about to stop; taking over its nodes"),
                Verdict::Lost => tracing::info!(%master, "another master does not serve; taking over its nodes"),
            }
        }
        self.holds.update(|roster, now| roster.set_verdicts(after.into_iter().map(|peer| peer.1).collect(), now));
    }
}
