//! The health of etcd's members, for status reports.

use std::time::Duration;

use tokio::time::timeout;
use tonic::transport::Channel;

use crate::api::Client;
use crate::client::{FailoverClient, is_permission_denied, require_leader};
use crate::error::{ConnectError, tls_failure};

/// The timeout of a status request. A slower member is reported as not responding.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A member of etcd at one of the given addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// HOST:PORT, as given.
    pub address: String,
    /// Whether the member responds and reports no problem.
    pub healthy: bool,
    /// Whether the member leads etcd's Raft group.
    pub leads: bool,
    /// Empty if the member does not respond, or reveals its version only to the role `root`.
    pub version: String,
    /// The size of its database.
    pub bytes: u64,
    /// The member's error message; empty if it is healthy.
    pub problem: String,
}

/// Fetches the status of all members concurrently.
pub async fn fetch_member_statuses(client: &FailoverClient) -> Vec<Member> {
    let asked: Vec<_> = client
        .members()
        .iter()
        .map(|(address, channel)| tokio::spawn(fetch_status(address.clone(), channel.clone())))
        .collect();
    let mut members: Vec<Member> = Vec::with_capacity(asked.len());
    for answer in asked {
        members.extend(answer.await);
    }
    if client.is_full() {
        // A rejected write has shown that the database is full. Only the role `root` can see etcd's alarm for a full
        // database. So if a member denied access to its status, report the problem here.
        for member in members.iter_mut().filter(|member| member.healthy && member.version.is_empty()) {
            (member.healthy, member.problem) = (false, "its database is full".into());
        }
    }
    members
}

async fn fetch_status(address: String, channel: Channel) -> Member {
    match timeout(RESPONSE_TIMEOUT, Client::new(channel.clone()).status(())).await {
        Ok(Ok(status)) => {
            let own = status.header.map_or(0, |header| header.member_id);
            let problem = if status.leader == 0 { "it has no leader".to_owned() } else { status.errors.join("; ") };
            Member {
                address,
                healthy: problem.is_empty(),
                leads: status.leader == own,
                version: status.version,
                bytes: status.db_size.cast_unsigned(),
                problem,
            }
        }
        Ok(Err(status)) if is_permission_denied(&status) => {
            // Access is denied, so ask again with `require_leader` to find out whether the member has a leader. etcd
            // checks for a leader before it checks permissions.
            let again = timeout(RESPONSE_TIMEOUT, Client::new(channel).status(require_leader(()))).await;
            let healthy = matches!(again, Ok(Err(status)) if is_permission_denied(&status));
            let problem = if healthy { "" } else { "it has no leader" }.to_owned();
            Member { address, healthy, problem, ..Member::default() }
        }
        failed => {
            let problem = match failed.ok().and_then(Result::err).and_then(|status| tls_failure(&address, &status)) {
                Some(ConnectError::Untrusted { why, .. } | ConnectError::Refused { why, .. }) => why,
                _ => "it does not respond".into(),
            };
            Member { address, problem, ..Member::default() }
        }
    }
}
