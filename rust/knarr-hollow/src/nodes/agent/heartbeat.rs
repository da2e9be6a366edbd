//! Renews an agent's Lease at the interval that its masters announce. Source: `python/knarr/agent/node/lease.py`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep_until;

use super::Agent;
use crate::nodes::{Node, USUAL_RENEWAL};
use crate::watch::random_part;

/// The pause after the first failure. It is short, because the next renewal goes to the other master.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Renews the Lease, and the tokens that are due, until the task is aborted. Pauses while the node is down.
pub async fn run(agent: Arc<Agent>, node: Arc<Node>) {
    let mut due = Instant::now() + random_part(agent.lease_interval());
    let mut steady_interval = Some(agent.lease_interval());
    loop {
        sleep_until(due.into()).await;
        let interval = agent.lease_interval();
        *node.interval.lock() = interval;
        if node.is_running() && Box::pin(agent.fleet.clone().renew_lease(node.clone(), due)).await {
            let is_steady = steady_interval.replace(interval) == Some(interval);
            due = Instant::now().max(due + if is_steady { interval } else { first_pause(interval) });
            agent.renew_tokens();
        } else {
            let pause = if steady_interval.take().is_some() { FIRST_RETRY_PAUSE } else { RETRY_PAUSE };
            due = Instant::now() + pause.min(interval);
        }
    }
}

/// Returns a random pause before the next renewal. After a failure or a change of the interval, all nodes may have
/// renewed at nearly the same time. If the interval is long, the random pauses spread the renewals out again.
fn first_pause(interval: Duration) -> Duration {
    let shortest = interval.min(USUAL_RENEWAL);
    shortest + random_part(interval.saturating_sub(shortest))
}
