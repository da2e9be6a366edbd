//! The heartbeat of a node that imitates knarr's agent: it probes its master, and renews its Lease at the interval that
//! the master announces. Source: `python/knarr/agent/node/lease.py`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, sleep_until};

use super::{Fleet, Node, USUAL_RENEWAL};
use crate::watch::random_below;

const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Runs until it is aborted. It pauses while the node has failed.
pub async fn run(fleet: Arc<Fleet>, node: Arc<Node>) {
    tokio::join!(keep_probing(&fleet, &node), keep_renewing(&fleet, &node));
}

async fn keep_probing(fleet: &Fleet, node: &Node) {
    sleep(random_part(node.connection.probe_interval())).await;
    loop {
        if node.is_running() {
            node.connection.probe().await;
            node.connection.schedule_failback(fleet.plan.return_seconds);
        }
        sleep(node.connection.probe_interval()).await;
    }
}

async fn keep_renewing(fleet: &Arc<Fleet>, node: &Arc<Node>) {
    let mut due = Instant::now() + random_part(*node.interval.lock());
    let mut steady_interval = Some(*node.interval.lock());
    loop {
        sleep_until(due.into()).await;
        let interval = fleet.plan.renewal.or(node.connection.announced_interval()).unwrap_or(USUAL_RENEWAL);
        *node.interval.lock() = interval;
        if node.is_running() && fleet.clone().renew_lease(node.clone(), due).await {
            let is_steady = steady_interval.replace(interval) == Some(interval);
            due = Instant::now().max(due + if is_steady { interval } else { first_pause(interval) });
        } else {
            steady_interval = None;
            due = Instant::now() + RETRY_PAUSE.min(interval);
        }
    }
}

/// Spreads nodes over a long interval, after they have all renewed at nearly the same time.
fn first_pause(interval: Duration) -> Duration {
    let shortest = interval.min(USUAL_RENEWAL);
    shortest + random_part(interval.saturating_sub(shortest))
}

fn random_part(whole: Duration) -> Duration {
    const STEPS: u32 = 1 << 20;
    whole.mul_f64(random_below(STEPS.into()) as f64 / f64::from(STEPS))
}
