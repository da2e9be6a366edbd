//! Why an etcd cannot be used.

use std::path::PathBuf;

/// Why an etcd cannot be used. Nothing was written. Displayed as one line for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A certificate or key cannot be read.
    #[error("{} cannot be read: {why}", .path.display())]
    File { path: PathBuf, why: String },
    /// No member responds. The fields describe the first one.
    #[error("no etcd answers at {address}: {why}")]
    Unreachable { address: String, why: String },
    /// The member's certificate is not signed by the given CA, or is for another name.
    #[error("the etcd at {address} is not trusted: {why}")]
    Untrusted { address: String, why: String },
    /// etcd refuses this client.
    #[error("the etcd at {address} refuses: {why}")]
    Refused { address: String, why: String },
    /// This version of etcd has bugs that would cause stale reads.
    #[error("the etcd at {address} has version {version}, and 3.5.13 or later is needed")]
    TooOld { address: String, version: String },
    /// The prefix contains the data of another cluster.
    #[error("{prefix} in etcd holds the data of another knarr cluster ({cluster})")]
    OtherCluster { prefix: String, cluster: String },
    /// The prefix contains the data of a Kubernetes cluster.
    #[error("{prefix} in etcd holds the data of a Kubernetes cluster")]
    Kubernetes { prefix: String },
    /// The prefix is empty, although the cluster has used it.
    #[error("{prefix} in etcd no longer holds the data of this cluster")]
    Missing { prefix: String },
    /// The prefix contains other data.
    #[error("{prefix} in etcd holds keys that are not knarr's")]
    Foreign { prefix: String },
    /// The data needs a newer version.
    #[error("the data under {prefix} in etcd needs a newer version of knarr (feature level {level})")]
    Newer { prefix: String, level: u32 },
    /// The system allows no more threads.
    #[error("cannot start a thread: {why}")]
    Thread { why: String },
}

/// The last cause in a chain of errors, which is the most specific one.
pub(crate) fn root_cause<'a>(error: &'a (dyn std::error::Error + 'static)) -> &'a (dyn std::error::Error + 'static) {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last
}
