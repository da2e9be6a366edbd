//! The attributes of a request that authorization looks at, and the text of a refusal.

use knarr_base::User;

/// A request as authorization sees it.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a> {
    /// `get`, `list`, `deletecollection` ...; for a non-resource path the lower-case HTTP method.
    pub verb: &'a str,
    pub target: Target<'a>,
}

#[derive(Clone, Copy, Debug)]
pub enum Target<'a> {
    /// A non-resource path, such as `/metrics` or `/apis`.
    Path(&'a str),
    Resource {
        group: &'a str,
        resource: &'a str,
        subresource: &'a str,
        /// Empty: cluster scope, or all namespaces.
        namespace: &'a str,
        /// The object's name, from the path or a `metadata.name` field selector. Empty for a whole collection.
        name: &'a str,
        /// The value of a `spec.nodeName` field selector, which lets a node list its own pods.
        node_name: Option<&'a str>,
    },
}

/// Why a request is forbidden, in the form that `kubectl` prints after `Error from server (Forbidden): ... is
/// forbidden: `.
/// Source: apiserver `pkg/endpoints/handlers/responsewriters/errors.go`.
pub fn forbidden_message(user: &User, attributes: &Attributes<'_>) -> String {
    let name = &user.name;
    let verb = attributes.verb;
    let message = match attributes.target {
        Target::Path(path) => format!("User {name:?} cannot {verb} path {path:?}"),
        Target::Resource { group, resource, subresource, namespace, .. } => {
            let slash = if subresource.is_empty() { "" } else { "/" };
            let scope = if namespace.is_empty() {
                "at the cluster scope".to_owned()
            } else {
                format!("in the namespace {namespace:?}")
            };
            format!(
                "User {name:?} cannot {verb} resource \"{resource}{slash}{subresource}\" in API group {group:?} {scope}"
            )
        }
    };
    // Escape the path, so that a browser does not interpret a part of it as markup.
    message.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
