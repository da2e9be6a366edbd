//! One rule of a role, and what it matches.
//!
//! Source: kubernetes `pkg/apis/rbac/v1/evaluation_helpers.go`.

use knarr_value::{Map, Value};

use crate::attributes::{Attributes, Target};

/// A PolicyRule. A resource rule has API groups and resources. A non-resource rule has URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Rule {
    pub verbs: Vec<String>,
    pub groups: Vec<String>,
    pub resources: Vec<String>,
    pub names: Vec<String>,
    pub urls: Vec<String>,
}

fn strings(value: &Value, key: &str) -> Vec<String> {
    let items = value.get(key).and_then(Value::as_list).unwrap_or_default();
    items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn contains(set: &[String], element: &str) -> bool {
    set.iter().any(|candidate| candidate == element)
}

fn contains_or_wildcard(set: &[String], element: &str) -> bool {
    set.iter().any(|candidate| candidate == "*" || candidate == element)
}

/// Whether a pattern matches a URL. `/healthz/*` matches `/healthz/etcd`. A star is allowed only at the end.
pub(crate) fn url_matches(pattern: &str, url: &str) -> bool {
    pattern == url || (pattern.ends_with('*') && url.starts_with(pattern.trim_end_matches('*')))
}

impl Rule {
    /// A rule on resources of one group.
    pub fn for_resources(verbs: &[&str], group: &str, resources: &[&str]) -> Self {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Self { verbs: own(verbs), groups: own(&[group]), resources: own(resources), ..Self::default() }
    }

    /// Parses a PolicyRule. Fields with a wrong type count as absent, because the schema has already refused them.
    pub fn from_value(value: &Value) -> Self {
        Self {
            verbs: strings(value, "verbs"),
            groups: strings(value, "apiGroups"),
            resources: strings(value, "resources"),
            names: strings(value, "resourceNames"),
            urls: strings(value, "nonResourceURLs"),
        }
    }

    /// The `rules` of a Role or ClusterRole.
    pub fn list_from_role(role: &Value) -> Vec<Self> {
        let rules = role.get("rules").and_then(Value::as_list).unwrap_or_default();
        rules.iter().map(Self::from_value).collect()
    }

    /// The PolicyRule as an API object.
    pub fn to_value(&self) -> Value {
        let mut map = Map::default();
        let fields = [
            ("verbs", &self.verbs),
            ("apiGroups", &self.groups),
            ("resources", &self.resources),
            ("resourceNames", &self.names),
            ("nonResourceURLs", &self.urls),
        ];
        for (key, texts) in fields {
            if !texts.is_empty() {
                map.insert(key, Value::List(texts.iter().map(|text| Value::Str(text.as_str().into())).collect()));
            }
        }
        Value::Map(map)
    }

    /// Whether this rule allows the request. [`crate::compiled`] has the faster, indexed equivalent.
    pub fn allows(&self, attributes: &Attributes<'_>) -> bool {
        if !contains_or_wildcard(&self.verbs, attributes.verb) {
            return false;
        }
        match attributes.target {
            Target::Path(path) => self.urls.iter().any(|pattern| url_matches(pattern, path)),
            Target::Resource { group, resource, subresource, name, .. } => {
                contains_or_wildcard(&self.groups, group)
                    && self.resources.iter().any(|rule| resource_matches(rule, resource, subresource))
                    && (self.names.is_empty() || contains(&self.names, name))
            }
        }
    }

    /// Formats the rule as in `{APIGroups:["apps"], Resources:["deployments"], Verbs:["get"]}`.
    pub fn compact_string(&self) -> String {
        let fields = [
            ("APIGroups", &self.groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.urls),
            ("ResourceNames", &self.names),
            ("Verbs", &self.verbs),
        ];
        let shown = fields.into_iter().filter(|(_, texts)| !texts.is_empty());
        format!(
            "{{{}}}",
            shown.map(|(key, texts)| format!("{key}:{}", quote_list(texts))).collect::<Vec<_>>().join(", ")
        )
    }
}

/// Go's `%q` of a list of strings: `["a" "b"]`.
pub(crate) fn quote_list(texts: &[String]) -> String {
    format!("[{}]", texts.iter().map(|text| format!("{text:?}")).collect::<Vec<_>>().join(" "))
}

fn resource_matches(rule: &str, resource: &str, subresource: &str) -> bool {
    if rule == "*" {
        return true;
    }
    if subresource.is_empty() {
        return rule == resource;
    }
    match rule.split_once('/') {
        Some((owner, sub)) => sub == subresource && (owner == "*" || owner == resource),
        None => false,
    }
}
