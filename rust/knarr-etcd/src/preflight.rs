//! The checks before an etcd is used: whether it responds, its version, and whose data is under the prefix.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use tonic::Status;

use crate::api::{Client, RangeRequest, RequestOp, TxnRequest};
use crate::client::{CallError, FailoverClient, is_permission_denied};
use crate::connect::Options;
use crate::error::{ConnectError, root_cause, tls_failure};
use crate::layout::Layout;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
/// The oldest etcd whose watches report their progress correctly (etcd #15220, #17507).
const VERSION_MIN: (u32, u32, u32) = (3, 5, 13);
/// A prefix that contains any of these directories is taken to hold the data of a Kubernetes cluster.
const KUBERNETES_DIRECTORIES: [&str; 3] = ["/namespaces/", "/ranges/", "/apiregistration.k8s.io/"];

/// Encodes a cluster's id or a master's address, followed by a feature level.
pub fn encode_marker(cluster: &str, level: u32) -> Bytes {
    format!("{cluster} {level}").into()
}

/// Parses a marker into its text and feature level. A damaged marker matches no cluster.
pub fn parse_marker(value: &[u8]) -> (String, u32) {
    let text = String::from_utf8_lossy(value);
    let (cluster, level) = text.rsplit_once(' ').unwrap_or((&text, "0"));
    (cluster.to_owned(), level.parse().unwrap_or(0))
}

fn parse_version(text: &str) -> (u32, u32, u32) {
    let mut parts = text.split(['.', '-', '+']).map(|part| part.parse().unwrap_or(0));
    let mut part = || parts.next().unwrap_or(0);
    (part(), part(), part())
}

fn status_to_error(address: &str, status: &Status) -> ConnectError {
    let address = address.to_owned();
    let cause = root_cause(status);
    if let Some(error) = tls_failure(&address, status) {
        return error;
    }
    if cause.is::<Status>() {
        return ConnectError::Refused { address, why: status.message().to_owned() };
    }
    ConnectError::Unreachable { address, why: cause.to_string() }
}

/// Checks that at least one member responds, and that no responding member runs too old a version. Returns the first
/// member's error if no member responds.
async fn check_members(client: &FailoverClient) -> Result<(), ConnectError> {
    let mut first = None;
    let mut answered = false;
    for (at, (address, channel)) in client.members().iter().enumerate() {
        match timeout(RESPONSE_TIMEOUT, Client::new(channel.clone()).status(())).await {
            Ok(Ok(status)) if parse_version(&status.version) < VERSION_MIN => {
                return Err(ConnectError::TooOld { address: address.clone(), version: status.version });
            }
            Ok(Ok(_)) => answered = true,
            // Only etcd 3.5.28 and later require the role `root` for this call (etcd #21663). So a denial proves that
            // the version is new enough.
            Ok(Err(status)) if is_permission_denied(&status) => answered = true,
            failed => {
                let error = match failed {
                    Ok(Err(status)) => status_to_error(address, &status),
                    _ => ConnectError::Unreachable { address: address.clone(), why: "it does not respond".into() },
                };
                first.get_or_insert(error);
                client.fail_over(at);
            }
        }
    }
    match first {
        Some(error) if !answered => Err(error),
        _ => Ok(()),
    }
}

/// Checks etcd and the keys under the prefix, without writing anything. An empty `cluster` means that the cluster does
/// not exist yet. Returns whether the prefix is already this cluster's.
pub async fn check_prefix(client: &FailoverClient, layout: &Layout, options: &Options) -> Result<bool, ConnectError> {
    check_members(client).await?;
    let prefix = || options.prefix.clone();
    let read = async |key: Bytes, range_end: Bytes| {
        let request = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
        let answer =
            client.range(RESPONSE_TIMEOUT, request).await.map_err(|failure| to_connect_error(client, failure))?;
        Ok::<_, ConnectError>(answer.kvs.into_iter().next())
    };
    if let Some(found) = read(layout.cluster_key(), Bytes::new()).await? {
        let (cluster, level) = parse_marker(&found.value);
        if cluster != options.cluster {
            return Err(ConnectError::OtherCluster { prefix: prefix(), cluster });
        }
        if level > options.level {
            return Err(ConnectError::Newer { prefix: prefix(), level });
        }
        return Ok(true);
    }
    for folder in KUBERNETES_DIRECTORIES {
        let from = Bytes::from(format!("{}{folder}", options.prefix));
        let to = Bytes::from(format!("{}{}0", options.prefix, folder.trim_end_matches('/')));
        if read(from, to).await?.is_some() {
            return Err(ConnectError::Kubernetes { prefix: prefix() });
        }
    }
    if options.must_exist {
        return Err(ConnectError::Missing { prefix: prefix() });
    }
    let (from, to) = layout.full_range();
    match read(from, to).await? {
        Some(_) => Err(ConnectError::Foreign { prefix: prefix() }),
        None => Ok(false),
    }
}

/// Marks the prefix as this cluster's.
pub async fn claim_prefix(client: &FailoverClient, layout: &Layout, options: &Options) -> Result<(), ConnectError> {
    let key = layout.cluster_key();
    let put = RequestOp::put(key.clone(), encode_marker(&options.cluster, options.level), 0);
    match client.txn(TxnRequest::if_created_at(key, 0, put)).await {
        // Read the marker back: another cluster may have claimed the prefix first, or our write may not have happened.
        Ok(_) | Err(CallError::Unknown) => {
            if check_prefix(client, layout, options).await? {
                return Ok(());
            }
            Err(to_connect_error(client, CallError::Unknown))
        }
        Err(failure) => Err(to_connect_error(client, failure)),
    }
}

/// Converts a failed call to an error for the user.
pub fn to_connect_error(client: &FailoverClient, failure: CallError) -> ConnectError {
    let address = client.members()[client.current_member().0].0.clone();
    match failure {
        CallError::Refused(status) => ConnectError::Refused { address, why: status.message().to_owned() },
        _ => ConnectError::Unreachable { address, why: "it has no leader, or is overloaded".into() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        assert!(parse_version("3.5.9") < VERSION_MIN);
        assert!(
            parse_version("3.5.13") >= VERSION_MIN
                && parse_version("3.6.0-rc.1") >= VERSION_MIN
                && parse_version("3.10.1") >= VERSION_MIN
        );
        assert!(parse_version("3.4.31") < VERSION_MIN);
    }

    #[test]
    fn a_marker_is_read_as_it_was_written() {
        assert_eq!(parse_marker(&encode_marker("0a1b", 3)), ("0a1b".into(), 3));
        assert_eq!(parse_marker(b"0a1b"), ("0a1b".into(), 0));
    }
}
