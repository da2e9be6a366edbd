//! The heartbeat of a node that imitates knarr's agent: it probes its master, and renews its Lease at the interval that
//! the master announces. Source: `python/knarr/agent/node/lease.py`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::{sleep, sleep_until, timeout};

use super::{Fleet, Node, USUAL_RENEWAL};
use crate::watch::random_below;

const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// A Lease renewal can take the place of a probe, but at most this many times in a row, as in an agent's forwarder.
const REPLACED_PROBES_MAX: u32 = 5;
/// If the probe interval is long, each probe is delayed by this much. A Lease renewal with the same interval then comes
/// first, and replaces the probe.
const PROBE_DELAY: Duration = Duration::from_secs(1);

/// Sends the node's probes and Lease renewals until the task is aborted. Both pause while the node is down.
pub async fn run(fleet: Arc<Fleet>, node: Arc<Node>) {
    let renewed = Notify::new();
    tokio::join!(keep_probing(&fleet, &node, &renewed), keep_renewing(&fleet, &node, &renewed));
}

async fn keep_probing(fleet: &Fleet, node: &Node, renewed: &Notify) {
    sleep(random_part(node.connection.probe_interval())).await;
    loop {
        if node.is_running() {
            node.connection.probe().await;
            node.connection.schedule_failback(fleet.plan.return_seconds);
        }
        wait_for_next_probe(node.connection.probe_interval(), renewed).await;
    }
}

/// Waits until the next probe is due. If the probe interval is long, each Lease renewal restarts the wait.
async fn wait_for_next_probe(interval: Duration, renewed: &Notify) {
    if interval <= USUAL_RENEWAL {
        return sleep(interval).await;
    }
    for _ in 0..=REPLACED_PROBES_MAX {
        if timeout(interval + PROBE_DELAY, renewed.notified()).await.is_err() {
            return;
        }
    }
}

async fn keep_renewing(fleet: &Arc<Fleet>, node: &Arc<Node>, renewed: &Notify) {
    let mut due = Instant::now() + random_part(*node.interval.lock());
    let mut steady_interval = Some(*node.interval.lock());
    loop {
        sleep_until(due.into()).await;
        let interval = fleet.plan.renewal.or(node.connection.announced_interval()).unwrap_or(USUAL_RENEWAL);
        *node.interval.lock() = interval;
        if node.is_running() && fleet.clone().renew_lease(node.clone(), due).await {
            renewed.notify_waiters();
            let is_steady = steady_interval.replace(interval) == Some(interval);
            due = Instant::now().max(due + if is_steady { interval } else { first_pause(interval) });
        } else {
            steady_interval = None;
            due = Instant::now() + RETRY_PAUSE.min(interval);
        }
    }
}

/// Returns a random pause before the next renewal. After a failure or a change of the interval, all nodes may have
/// renewed at nearly the same time. If the interval is long, the random pauses spread the renewals out again.
fn first_pause(interval: Duration) -> Duration {
    let shortest = interval.min(USUAL_RENEWAL);
    shortest + random_part(interval.saturating_sub(shortest))
}

fn random_part(whole: Duration) -> Duration {
    const STEPS: u32 = 1 << 20;
    whole.mul_f64(random_below(STEPS.into()) as f64 / f64::from(STEPS))
}
