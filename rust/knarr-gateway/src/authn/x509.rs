//! The user of a client certificate: the subject's common name is the user name, its organizations are the groups.

use knarr_base::User;
use x509_parser::oid_registry::OID_X509_DN_QUALIFIER;
use x509_parser::prelude::{FromDer, X509Certificate};

const NODE_PREFIX: &str = "system:node:";
/// knarr's signers date a certificate back by this much.
const BACKDATING_SECONDS: i64 = 300;
/// The `extra` key for a node's join time. The join time is copied into the node's renewed certificates.
const JOINED: &str = "knarr.dev/joined";

/// What a certificate says about its owner. Times are seconds since the epoch.
pub struct Subject {
    pub user: User,
    pub not_after: i64,
    /// The host that the certificate was issued to, and the host's join time.
    pub host: Option<(String, i64)>,
}

/// Reads the host name and join time from the subject's dnQualifier, which a signing request cannot set. Certificates
/// of kubelets and of older releases have no dnQualifier. For those, returns the node name in `user` and the signing
/// time.
fn host_and_join_time(certificate: &X509Certificate<'_>, user: &str) -> Option<(String, i64)> {
    let stated = certificate.subject().iter_by_oid(&OID_X509_DN_QUALIFIER).find_map(|qualifier| {
        let (name, time) = qualifier.as_str().ok()?.rsplit_once(':')?;
        Some((name.to_owned(), time.parse().ok()?))
    });
    let signed = certificate.validity().not_before.timestamp() + BACKDATING_SECONDS;
    stated.or_else(|| Some((user.strip_prefix(NODE_PREFIX)?.to_owned(), signed)))
}

/// Parses the subject of a verified certificate. Returns None if it has no common name. Source: apiserver
/// `pkg/authentication/request/x509`.
pub fn parse_subject(leaf: &[u8]) -> Option<Subject> {
    let (_, certificate) = X509Certificate::from_der(leaf).ok()?;
    let subject = certificate.subject();
    // Use the last common name, like Go. That is the name that kubectl shows to the approver of a request.
    let name = subject.iter_common_name().last()?.as_str().ok()?.to_owned();
    if name.is_empty() {
        return None;
    }
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok()).map(str::to_owned).collect();
    let fingerprint = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, leaf);
    let hex: String = fingerprint.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    let mut extra = vec![("authentication.kubernetes.io/credential-id".to_owned(), vec![format!("X509SHA256={hex}")])];
    let host = host_and_join_time(&certificate, &name);
    if let Some((_, joined)) = host.as_ref().filter(|_| name.starts_with(NODE_PREFIX)) {
        extra.push((JOINED.to_owned(), vec![joined.to_string()]));
    }
    let not_after = certificate.validity().not_after.timestamp();
    Some(Subject { user: User { name, uid: String::new(), groups, extra }, not_after, host })
}
