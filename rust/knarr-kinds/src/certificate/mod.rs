//! certificates.k8s.io: CertificateSigningRequest, ClusterTrustBundle and PodCertificateRequest. The checks that need
//! the authorizer are in the gateway. Checks that need a clock or verify a signature are implemented as hooks.

mod key_pair;
pub mod pem;
mod pod_request;
mod signer;
mod signing_request;
mod trust_bundle;

use knarr_schema::Natives;
use knarr_schema::library::Rule;

pub use key_pair::warn_about_tls_secret;
pub use signer::is_kubernetes_signer;
pub use trust_bundle::validate_trust_bundle_name;

pub const NATIVES: Natives = Natives {
    rules: &[
        ("signerName", Rule::Plain(signer::validate_signer_name)),
        ("userAnnotations", Rule::Plain(pod_request::validate_user_annotations)),
        ("trustBundleName", Rule::Plain(trust_bundle::validate_names)),
        ("trustAnchors", Rule::Plain(trust_bundle::validate_anchors)),
        ("certificateRequestSpec", Rule::Plain(pod_request::validate_spec)),
        ("certificateRequestUpdate", Rule::Plain(pod_request::validate_spec_update)),
        ("certificateRequestConditions", Rule::Plain(pod_request::validate_conditions)),
        ("certificateRequestStatus", Rule::Plain(pod_request::validate_status)),
    ],
    cells: &[
        ("certificate.condition", signing_request::condition_cell),
        ("certificate.duration", signing_request::duration_cell),
        ("certificate.state", pod_request::state_cell),
    ],
    ..Natives::NONE
};
