//! Recognizes ServiceAccounts, nodes and privileged groups by their names.

use knarr_authz::MASTERS;
use knarr_base::User;
use knarr_value::formats::{validate_dns1123_label, validate_dns1123_subdomain};

/// The prefix of reserved groups. Masters use such groups to authenticate each other outside the Kubernetes API.
const RESERVED_GROUPS: &str = "knarr:";
/// The group of a bootstrap token for new masters. A host that joins with this token gets the CA's key.
const JOINING_MASTERS: &str = "system:bootstrappers:knarr:masters";

/// Whether the members of a group control the whole cluster, whatever RBAC says.
pub fn is_privileged_group(group: &str) -> bool {
    group == MASTERS || group == JOINING_MASTERS || group.starts_with(RESERVED_GROUPS)
}

/// Splits a ServiceAccount's user name into namespace and name. Returns None for other users.
pub fn parse_service_account(user_name: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user_name.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    (validate_dns1123_label(namespace).is_empty() && validate_dns1123_subdomain(name).is_empty())
        .then_some((namespace, name))
}

/// The node's name in a user name. Returns None for other users.
pub fn parse_node(user_name: &str) -> Option<&str> {
    user_name.strip_prefix("system:node:").filter(|name| validate_dns1123_subdomain(name).is_empty())
}

/// Whether the user is a ServiceAccount whose token is bound to this node, or to a pod on it.
pub fn runs_on_node(user: &User, node: &str) -> bool {
    parse_service_account(&user.name).is_some()
        && user.extra.iter().any(|(key, values)| key == "authentication.kubernetes.io/node-name" && *values == [node])
}
