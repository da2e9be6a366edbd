//! An audit Policy: the first rule that matches a request says what is recorded about it.
//!
//! Source: apiserver `pkg/audit/policy/checker.go`.

use knarr_authz::{Attributes, Target};
use knarr_base::User;
use knarr_value::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Metadata,
    Request,
    RequestResponse,
}

impl Level {
    const ALL: [Self; 3] = [Self::Metadata, Self::Request, Self::RequestResponse];

    pub fn name(self) -> &'static str {
        ["Metadata", "Request", "RequestResponse"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    RequestReceived,
    ResponseStarted,
    ResponseComplete,
    Panic,
}

impl Stage {
    const ALL: [Self; 4] = [Self::RequestReceived, Self::ResponseStarted, Self::ResponseComplete, Self::Panic];

    pub fn name(self) -> &'static str {
        ["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"][self as usize]
    }
}

/// What is recorded about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AuditSettings {
    pub level: Level,
    /// Indexed by [`Stage`].
    pub omitted: [bool; 4],
    pub omits_managed_fields: bool,
}

#[derive(Debug)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    names: Vec<String>,
}

/// One rule of the policy. An empty list matches everything.
#[derive(Debug)]
struct Rule {
    /// None if the rule has the level None.
    settings: Option<AuditSettings>,
    users: Vec<String>,
    groups: Vec<String>,
    verbs: Vec<String>,
    namespaces: Vec<String>,
    resources: Vec<GroupResources>,
    urls: Vec<String>,
}

#[derive(Debug)]
pub struct Policy(Vec<Rule>);

fn list_at<'v>(of: &'v Value, field: &str) -> &'v [Value] {
    of.get(field).and_then(Value::as_list).unwrap_or_default()
}

fn strings_at(of: &Value, field: &str) -> Vec<String> {
    list_at(of, field).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn is_empty_or_contains(list: &[String], value: &str) -> bool {
    list.is_empty() || list.iter().any(|listed| listed == value)
}

impl Policy {
    /// Compiles an audit.k8s.io/v1 Policy, which must be valid.
    pub fn new(policy: &Value) -> Self {
        let rule = |rule: &Value| {
            let omitted = [strings_at(policy, "omitStages"), strings_at(rule, "omitStages")].concat();
            let managed_fields = [rule, policy].into_iter().find_map(|of| of.get("omitManagedFields")?.as_bool());
            let level = Level::ALL.into_iter().find(|level| level.name() == rule.str_at(&["level"]));
            let resources = list_at(rule, "resources").iter().map(|of| GroupResources {
                group: of.str_at(&["group"]).to_owned(),
                resources: strings_at(of, "resources"),
                names: strings_at(of, "resourceNames"),
            });
            Rule {
                settings: level.map(|level| AuditSettings {
                    level,
                    omitted: Stage::ALL.map(|stage| omitted.iter().any(|name| name == stage.name())),
                    omits_managed_fields: managed_fields.unwrap_or(false),
                }),
                users: strings_at(rule, "users"),
                groups: strings_at(rule, "userGroups"),
                verbs: strings_at(rule, "verbs"),
                namespaces: strings_at(rule, "namespaces"),
                resources: resources.collect(),
                urls: strings_at(rule, "nonResourceURLs"),
            }
        };
        Self(list_at(policy, "rules").iter().map(rule).collect())
    }

    /// Returns None if the request is not audited. `user` is the sender before impersonation, or None if authentication
    /// failed.
    pub(crate) fn settings_for(&self, user: Option<&User>, request: &Attributes<'_>) -> Option<AuditSettings> {
        self.matching_rule(user, request)?.settings
    }

    /// Like `settings_for`, for a path that is an alias of a resource. Finds the first rule that matches the resource.
    /// That rule applies if its level is not None, or if it lists resources or namespaces. Otherwise the rules for the
    /// path apply.
    pub(crate) fn settings_for_alias(
        &self,
        user: Option<&User>,
        request: &Attributes<'_>,
        path: &str,
    ) -> Option<AuditSettings> {
        let by_path = Attributes { verb: request.verb, target: Target::Path(path) };
        match self.matching_rule(user, request) {
            Some(rule) if rule.settings.is_some() || !rule.resources.is_empty() || !rule.namespaces.is_empty() => {
                rule.settings
            }
            _ => self.settings_for(user, &by_path),
        }
    }

    fn matching_rule(&self, user: Option<&User>, request: &Attributes<'_>) -> Option<&Rule> {
        let matches = |rule: &&Rule| {
            rule.matches_user(user)
                && is_empty_or_contains(&rule.verbs, request.verb)
                && rule.matches_target(&request.target)
        };
        self.0.iter().find(matches)
    }
}

impl Rule {
    fn matches_user(&self, user: Option<&User>) -> bool {
        let Some(user) = user else { return self.users.is_empty() && self.groups.is_empty() };
        is_empty_or_contains(&self.users, &user.name)
            && (self.groups.is_empty() || user.groups.iter().any(|group| self.groups.contains(group)))
    }

    fn matches_target(&self, target: &Target<'_>) -> bool {
        match *target {
            Target::Path(path) => {
                let matches = |url: &String| url.strip_suffix('*').map_or(url == path, |start| path.starts_with(start));
                self.namespaces.is_empty()
                    && self.resources.is_empty()
                    && (self.urls.is_empty() || self.urls.iter().any(matches))
            }
            Target::Resource { group, resource, subresource, namespace, name, .. } => {
                let matches = |of: &GroupResources| {
                    (of.group == group || of.group == "*") && of.matches(resource, subresource, name)
                };
                self.urls.is_empty()
                    && is_empty_or_contains(&self.namespaces, namespace)
                    && (self.resources.is_empty() || self.resources.iter().any(matches))
            }
        }
    }
}

impl GroupResources {
    fn matches(&self, resource: &str, subresource: &str, name: &str) -> bool {
        let matches = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == resource && subresource.is_empty()),
            Some((first, "*")) => first == resource,
            Some((first, second)) => (first == "*" || first == resource) && !second.is_empty() && second == subresource,
        };
        self.resources.is_empty() || (is_empty_or_contains(&self.names, name) && self.resources.iter().any(matches))
    }
}
