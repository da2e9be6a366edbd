//! Why an etcd cannot be used.

use std::error::Error;
use std::path::PathBuf;

use rustls::CertificateError;
use tonic::Status;

/// Why an etcd cannot be used. Nothing was written. Displayed as one line for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A certificate or key cannot be read.
    #[error("{} cannot be read: {why}", .path.display())]
    File { path: PathBuf, why: String },
    /// No member responds. The fields describe the failure of the first member.
    #[error("no etcd answers at {address}: {why}")]
    Unreachable { address: String, why: String },
    #[error("this master cannot catch up with etcd: etcd is overloaded, or the link to it is too slow")]
    Lagging,
    /// The member's certificate is not signed by the given CA, or is for another name.
    #[error("the etcd at {address} is not trusted: {why}")]
    Untrusted { address: String, why: String },
    #[error("the etcd at {address} refuses: {why}")]
    Refused { address: String, why: String },
    /// This version of etcd has bugs that would cause stale reads.
    #[error("the etcd at {address} has version {version}, and 3.5.13 or later is needed")]
    TooOld { address: String, version: String },
    #[error("{prefix} in etcd holds the data of another knarr cluster ({cluster})")]
    OtherCluster { prefix: String, cluster: String },
    #[error("{prefix} in etcd holds the data of a Kubernetes cluster")]
    Kubernetes { prefix: String },
    /// The cluster has used this prefix before, but the prefix has no cluster marker.
    #[error("{prefix} in etcd no longer holds the data of this cluster")]
    Missing { prefix: String },
    #[error("{prefix} in etcd holds keys that are not knarr's")]
    Foreign { prefix: String },
    #[error("the data under {prefix} in etcd needs a newer version of knarr (feature level {level})")]
    Newer { prefix: String, level: u32 },
    /// The system allows no more threads.
    #[error("cannot start a thread: {why}")]
    Thread { why: String },
}

/// Describes a call that failed because either side rejected the other's certificate.
pub(crate) fn tls_failure(address: &str, status: &Status) -> Option<ConnectError> {
    // Also look inside I/O errors, whose `source` hides the TLS error.
    let error: &rustls::Error = error_chain(status).find_map(|error| {
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        inner.and_then(|inner| inner.downcast_ref()).or_else(|| error.downcast_ref())
    })?;
    let address = address.to_owned();
    Some(match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            ConnectError::Untrusted { address, why: "its certificate is not signed by the given CA".into() }
        }
        rustls::Error::InvalidCertificate(why) => {
            ConnectError::Untrusted { address, why: format!("its certificate is invalid: {why}") }
        }
        rustls::Error::AlertReceived(alert) => {
            ConnectError::Refused { address, why: format!("it rejects this master's certificate ({alert:?})") }
        }
        _ => return None,
    })
}

/// Iterates over an error and its causes.
pub(crate) fn error_chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Returns the last, most specific cause of an error.
pub(crate) fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    error_chain(error).last().unwrap_or(error)
}
