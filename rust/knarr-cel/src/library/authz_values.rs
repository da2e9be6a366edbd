//! The value types of the `authorizer` library, whose functions are in `authz.rs`.

/// The attributes of an authorization check. If `path` is set, the resource fields are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessAttributes {
    /// The namespace and name of a service account to check instead of the request's user.
    pub account: Option<(String, String)>,
    pub path: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    pub field_selector: String,
    pub label_selector: String,
}

/// The authorizer's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    pub reason: String,
}

/// A CEL value of the `authorizer` library: a check that is being built, or its decision.
#[derive(Clone, Debug)]
pub enum AuthzValue {
    /// `authorizer`, or the result of `authorizer.serviceAccount()`.
    Authorizer(AccessAttributes),
    Path(AccessAttributes),
    Group(AccessAttributes),
    Resource(AccessAttributes),
    Decision(Decision),
    /// The name of a variable that is not available in this evaluation.
    Missing(&'static str),
}

impl AuthzValue {
    pub fn type_name(&self) -> &'static str {
        match self {
            AuthzValue::Authorizer(_) | AuthzValue::Missing(_) => "kubernetes.authorization.Authorizer",
            AuthzValue::Path(_) => "kubernetes.authorization.PathCheck",
            AuthzValue::Group(_) => "kubernetes.authorization.GroupCheck",
            AuthzValue::Resource(_) => "kubernetes.authorization.ResourceCheck",
            AuthzValue::Decision(_) => "kubernetes.authorization.Decision",
        }
    }
}
