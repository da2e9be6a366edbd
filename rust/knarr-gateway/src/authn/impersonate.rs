//! Impersonation with `Impersonate-User`, `-Group`, `-Uid` and `-Extra-*`: acting as another user, if RBAC allows it.
//!
//! The verb `impersonate` on an identity allows all requests of that identity. Constrained impersonation instead needs
//! `impersonate:MODE` on the identity, and `impersonate-on:MODE:VERB` on the target of the request.
//! Source: apiserver `pkg/endpoints/filters/impersonation`.

use std::collections::BTreeMap;

use http::HeaderMap;
use knarr_authz::{Attributes, Authorizer, Target};
use knarr_base::User;
use knarr_machinery::Status;
use knarr_schema::error::{check_domain_prefixed_path, quote};
use knarr_schema::path::Path;

use crate::authz::access::{forbidden, require_permission};
use crate::authz::user_names::{is_privileged_group, parse_node, parse_service_account, runs_on_node};

const ANONYMOUS: &str = "system:anonymous";
const AUTHENTICATED: &str = "system:authenticated";
const UNAUTHENTICATED: &str = "system:unauthenticated";
const GROUP: &str = "authentication.k8s.io";
const EXTRA: &str = "impersonate-extra-";
/// If a constrained impersonation has at least this many groups or extra values, the name `*` is authorized first. If
/// that succeeds, the individual names are not checked.
const WILDCARD_COUNT_MIN: usize = 4;

/// The ways in which RBAC can permit an impersonation. All but the last are constrained.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    Legacy,
}

impl Mode {
    /// The name in verbs and metrics.
    pub fn name(self) -> &'static str {
        ["associated-node", "arbitrary-node", "serviceaccount", "user-info", "legacy"][self as usize]
    }

    /// The verb that a constrained mode needs on the identity.
    pub fn constraint(self) -> Option<String> {
        (self != Self::Legacy).then(|| format!("impersonate:{}", self.name()))
    }
}

/// Authorizes `sender` to make a request as `wanted`, and adds the implicit groups to `wanted`. Returns the first mode
/// that permits the request. Errors: if no mode permits it, the 403 of the first mode that was tried.
pub fn impersonate(
    authorizer: &Authorizer,
    sender: &User,
    wanted: &mut User,
    request: &Attributes<'_>,
) -> Result<Mode, Status> {
    let try_mode = |mode| Attempt::new(authorizer, sender, mode).authorize(wanted, request).map(|()| mode);
    let modes = applicable_modes(sender, wanted);
    let mode =
        try_mode(modes[0]).or_else(|first| modes[1..].iter().find_map(|mode| try_mode(*mode).ok()).ok_or(first))?;
    if matches!(mode, Mode::AssociatedNode | Mode::ArbitraryNode) {
        wanted.groups = vec!["system:nodes".to_owned()];
    } else if let Some((namespace, _)) = parse_service_account(&wanted.name).filter(|_| wanted.groups.is_empty()) {
        wanted.groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    }
    let implied = if wanted.name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
    if !wanted.groups.iter().any(|group| group == implied || group == UNAUTHENTICATED) {
        wanted.groups.push(implied.to_owned());
    }
    Ok(mode)
}

fn has_only_name(user: &User) -> bool {
    user.groups.is_empty() && user.uid.is_empty() && user.extra.is_empty()
}

fn applicable_modes(sender: &User, wanted: &User) -> &'static [Mode] {
    match (parse_node(&wanted.name), parse_service_account(&wanted.name)) {
        (None, None) => &[Mode::UserInfo, Mode::Legacy],
        _ if !has_only_name(wanted) => &[Mode::Legacy],
        (Some(node), _) if runs_on_node(sender, node) => &[Mode::AssociatedNode, Mode::ArbitraryNode, Mode::Legacy],
        (Some(_), _) => &[Mode::ArbitraryNode, Mode::Legacy],
        (None, Some(_)) => &[Mode::ServiceAccount, Mode::Legacy],
    }
}

/// The authorization checks of one mode.
struct Attempt<'a> {
    authorizer: &'a Authorizer,
    sender: &'a User,
    mode: Mode,
    verb: String,
}

impl<'a> Attempt<'a> {
    fn new(authorizer: &'a Authorizer, sender: &'a User, mode: Mode) -> Self {
        Self { authorizer, sender, mode, verb: mode.constraint().unwrap_or_else(|| "impersonate".to_owned()) }
    }

    fn authorize(&self, wanted: &User, request: &Attributes<'_>) -> Result<(), Status> {
        if self.mode != Mode::Legacy {
            let verb = &format!("impersonate-on:{}:{}", self.mode.name(), request.verb);
            self.require(Attributes { verb, target: request.target })?;
        }
        self.require(match (self.mode, parse_node(&wanted.name), parse_service_account(&wanted.name)) {
            // Check the name `*` and not the node's name, because one permission must cover all pods of a DaemonSet.
            (Mode::AssociatedNode, ..) => self.identity("nodes", "", "", "*"),
            (Mode::ArbitraryNode, Some(node), _) => self.identity("nodes", "", "", node),
            (_, _, Some((namespace, account))) => self.identity("serviceaccounts", "", namespace, account),
            _ => self.identity("users", "", "", &wanted.name),
        })?;
        if !wanted.uid.is_empty() {
            self.require(self.identity("uids", "", "", &wanted.uid))?;
        }
        self.authorize_groups(&wanted.groups)?;
        self.authorize_extra(&wanted.extra)
    }

    fn authorize_groups(&self, groups: &[String]) -> Result<(), Status> {
        if self.mode != Mode::Legacy {
            if let Some(group) = groups.iter().find(|group| group.is_empty() || is_privileged_group(group)) {
                let shown = if group.is_empty() { "empty string" } else { group };
                let why = format!("impersonating the {shown} group is not allowed");
                return Err(forbidden(self.sender, &self.identity("groups", "", "", group), &why));
            }
            if groups.len() >= WILDCARD_COUNT_MIN && self.require(self.identity("groups", "", "", "*")).is_ok() {
                return Ok(());
            }
        }
        groups.iter().try_for_each(|group| self.require(self.identity("groups", "", "", group)))
    }

    fn authorize_extra(&self, extra: &[(String, Vec<String>)]) -> Result<(), Status> {
        let mut pairs = extra.iter().flat_map(|(key, values)| values.iter().map(move |value| (key, value)));
        if self.mode != Mode::Legacy {
            if let Some(why) = extra.iter().find_map(|(key, values)| extra_problem(key, values)) {
                return Err(forbidden(self.sender, &self.identity("userextras", "", "", ""), &why));
            }
            let has_many = pairs.clone().count() >= WILDCARD_COUNT_MIN;
            if has_many && self.require(self.identity("userextras", "*", "", "*")).is_ok() {
                return Ok(());
            }
        }
        pairs.try_for_each(|(key, value)| self.require(self.identity("userextras", key, "", value)))
    }

    /// Builds the authorization attributes for one part of the impersonated identity, such as a group.
    fn identity<'s>(
        &'s self,
        resource: &'s str,
        subresource: &'s str,
        namespace: &'s str,
        name: &'s str,
    ) -> Attributes<'s> {
        let group = if self.mode != Mode::Legacy || matches!(resource, "uids" | "userextras") { GROUP } else { "" };
        let target = Target::Resource { group, resource, subresource, namespace, name, node_name: None };
        Attributes { verb: &self.verb, target }
    }

    fn require(&self, attributes: Attributes<'_>) -> Result<(), Status> {
        require_permission(self.authorizer, self.sender, &attributes)
    }
}

/// Validates an extra attribute for constrained impersonation. Returns the error message if the attribute is invalid.
fn extra_problem(key: &str, values: &[String]) -> Option<String> {
    if key.is_empty() {
        return Some("impersonating the empty string key in extra is not allowed".to_owned());
    }
    let mut errors = Vec::new();
    check_domain_prefixed_path(key, &Path::ROOT, &mut errors);
    if let Some(error) = errors.first() {
        return Some(format!("impersonating an invalid key in extra is not allowed: extra.key: {}", error.message()));
    }
    if key != key.to_lowercase() {
        return Some(format!("impersonating a non-lowercase key in extra is not allowed: {key:?}"));
    }
    let has_empty_value = values.iter().any(String::is_empty);
    has_empty_value.then(|| "impersonating the empty string value in extra is not allowed".to_owned())
}

/// The user in the impersonation headers, if there are any. Errors: 400 for headers without a user name, or with a
/// value that is not UTF-8. Ignoring invalid headers would run the request with the sender's own permissions.
pub fn requested_user(headers: &HeaderMap) -> Result<Option<User>, Status> {
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(None);
    }
    let texts = |name: &str| -> Result<Vec<String>, Status> {
        let texts = headers.get_all(name).iter().map(|value| String::from_utf8(value.as_bytes().to_vec()));
        texts.collect::<Result<_, _>>().map_err(|_| Status::bad_request(format!("the header {name} is not UTF-8")))
    };
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for header in headers.keys() {
        if let Some(key) = header.as_str().strip_prefix(EXTRA) {
            extra.entry(crate::query::decode(key).into_owned()).or_default().extend(texts(header.as_str())?);
        }
    }
    let user = User {
        name: texts("impersonate-user")?.into_iter().next().unwrap_or_default(),
        uid: texts("impersonate-uid")?.into_iter().next().unwrap_or_default(),
        groups: texts("impersonate-group")?,
        extra: extra.into_iter().collect(),
    };
    match (user.name.is_empty(), has_only_name(&user)) {
        (false, _) => Ok(Some(user)),
        (true, true) => Ok(None),
        (true, false) => Err(missing_name_error(&user)),
    }
}

/// The error for impersonation headers without a user name. As in Kubernetes, it shows the user in Go's syntax.
fn missing_name_error(user: &User) -> Status {
    let literal =
        |items: Vec<String>| if items.is_empty() { "(nil)".to_owned() } else { format!("{{{}}}", items.join(", ")) };
    let strings = |texts: &[String]| format!("[]string{}", literal(texts.iter().map(|text| quote(text)).collect()));
    let extra = literal(user.extra.iter().map(|(key, values)| format!("{}:{}", quote(key), strings(values))).collect());
    let (uid, groups) = (quote(&user.uid), strings(&user.groups));
    let fields = format!("Name:\"\", UID:{uid}, Groups:{groups}, Extra:map[string][]string{extra}");
    Status::bad_request(format!("requested &user.DefaultInfo{{{fields}}} without impersonating a user name"))
}
