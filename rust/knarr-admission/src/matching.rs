//! Matches requests against the rules, selectors and `matchPolicy` of a webhook or policy.
//!
//! Source: apiserver `pkg/admission/plugin/webhook/predicates`, `pkg/admission/plugin/policy/matching`.

use knarr_value::selector::LabelSelector;
use knarr_value::{Map, Str, Value};

use crate::attributes::{Attributes, Cluster, Kind, Operation, Resource};

/// One element of `rules` or `resourceRules`.
#[derive(Debug)]
struct Rule {
    operations: Vec<Str>,
    groups: Vec<Str>,
    versions: Vec<Str>,
    /// Patterns such as `pods`, `pods/log`, `*`, `pods/*` or `*/scale`.
    resources: Vec<Str>,
    /// The `resourceNames` of a policy. Empty matches all names.
    names: Vec<Str>,
    scope: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    All,
    Namespaced,
    Cluster,
}

/// The version in which a webhook or policy gets the object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MatchedVersion {
    pub resource: Resource,
    pub kind: Kind,
}

/// An error that prevents deciding whether a request matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MatchError {
    NoNamespace(String),
    Selector(String),
}

/// The rules and selectors of a webhook, a policy (`matchConstraints`) or a binding (`matchResources`).
#[derive(Debug)]
pub struct Matcher {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    /// Whether every resource matches, as for a policy without rules.
    all: bool,
    namespaces: Result<LabelSelector, String>,
    objects: Result<LabelSelector, String>,
    /// Whether a rule for one version of a kind also matches requests for the kind's other versions.
    equivalent: bool,
}

fn string_list(rule: &Value, field: &str) -> Vec<Str> {
    let list = rule.get(field).and_then(Value::as_list).unwrap_or_default();
    list.iter().filter_map(Value::as_str).map(Str::from).collect()
}

impl Rule {
    fn new(rule: &Value) -> Self {
        Self {
            operations: string_list(rule, "operations"),
            groups: string_list(rule, "apiGroups"),
            versions: string_list(rule, "apiVersions"),
            resources: string_list(rule, "resources"),
            names: string_list(rule, "resourceNames"),
            scope: match rule.str_at(&["scope"]) {
                "Namespaced" => Scope::Namespaced,
                "Cluster" => Scope::Cluster,
                _ => Scope::All,
            },
        }
    }

    fn matches(&self, request: &Attributes<'_>, resource: &Resource) -> bool {
        let has = |list: &[Str], wanted: &str| list.iter().any(|one| one == "*" || one == wanted);
        let namespaced = !resource.is_namespace() && !request.namespace.is_empty();
        (match self.scope {
            Scope::All => true,
            Scope::Namespaced => namespaced,
            Scope::Cluster => !namespaced,
        }) && has(&self.operations, request.operation.as_str())
            && has(&self.groups, &resource.group)
            && has(&self.versions, &resource.version)
            && self.resources.iter().any(|wanted| {
                let (plural, subresource) = wanted.split_once('/').unwrap_or((wanted, ""));
                (plural == "*" || plural == resource.plural.as_str())
                    && (subresource == "*" || subresource == request.subresource)
            })
            && (self.names.is_empty() || self.names.iter().any(|name| name == request.name))
    }
}

/// The group of the objects that configure admission.
pub const GROUP: &str = "admissionregistration.k8s.io";

/// Whether a configuration comes from a manifest on disk. Only stored objects have a uid.
pub(crate) fn is_from_manifest(object: &Value) -> bool {
    object.str_at(&["metadata", "uid"]).is_empty()
}

/// Whether a resource is a token review or an access review. Webhooks and policies skip these reviews, because the
/// cluster depends on them.
pub(crate) fn is_review(group: &str, plural: &str) -> bool {
    match group {
        "authentication.k8s.io" => matches!(plural, "selfsubjectreviews" | "tokenreviews"),
        "authorization.k8s.io" => matches!(
            plural,
            "localsubjectaccessreviews"
                | "selfsubjectaccessreviews"
                | "selfsubjectrulesreviews"
                | "subjectaccessreviews"
        ),
        _ => false,
    }
}

impl Matcher {
    /// Compiles a webhook's rules and selectors.
    pub fn from_webhook(webhook: &Value) -> Self {
        Self::new(webhook, "rules")
    }

    /// Compiles a policy's `matchConstraints` or a binding's `matchResources`.
    pub fn from_policy(constraints: &Value) -> Self {
        let mut matching = Self::new(constraints, "resourceRules");
        matching.all = matching.rules.is_empty();
        matching
    }

    fn new(of: &Value, rules: &str) -> Self {
        let list_of = |field: &str| {
            let list = of.get(field).and_then(Value::as_list).unwrap_or_default();
            list.iter().map(Rule::new).collect()
        };
        let selector = |field: &str| {
            let selector = of.get(field).filter(|selector| !selector.is_null());
            let parsed = selector.map_or_else(|| Ok(LabelSelector::everything()), LabelSelector::from_value);
            parsed.map_err(|error| error.to_string())
        };
        Self {
            rules: list_of(rules),
            excluded: list_of("excludeResourceRules"),
            all: false,
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            equivalent: of.str_at(&["matchPolicy"]) != "Exact",
        }
    }

    /// Whether any rule names the resource or one of its subresources. Versions and all other criteria are ignored.
    pub fn may_match(&self, group: &str, plural: &str) -> bool {
        let has = |list: &[Str], wanted: &str| list.iter().any(|one| one == "*" || one == wanted);
        self.all
            || self.rules.iter().any(|rule| {
                (self.equivalent || has(&rule.groups, group))
                    && rule
                        .resources
                        .iter()
                        .any(|one| matches!(one.split('/').next(), Some(name) if name == "*" || name == plural))
            })
    }

    /// Whether any rule names this subresource, of whichever resource. "" is the object itself.
    pub fn may_match_subresource(&self, subresource: &str) -> bool {
        let mut resources = self.rules.iter().flat_map(|rule| &rule.resources);
        self.all || resources.any(|one| [subresource, "*"].contains(&one.split_once('/').unwrap_or_default().1))
    }

    /// Returns the version in which the request matches, or None if it does not match.
    pub fn matches(
        &self,
        request: &Attributes<'_>,
        cluster: &dyn Cluster,
    ) -> Result<Option<MatchedVersion>, MatchError> {
        // A selector error matters only if everything else matches.
        let namespace = self.namespace_matches(request, cluster);
        if namespace == Ok(false) {
            return Ok(None);
        }
        let object = self.object_matches(request);
        if object == Ok(false) || self.match_rules(&self.excluded, request, cluster).is_some() {
            return Ok(None);
        }
        let found = match self.all {
            true => Some(MatchedVersion { resource: request.resource.clone(), kind: request.kind.clone() }),
            false => self.match_rules(&self.rules, request, cluster),
        };
        let Some(found) = found else { return Ok(None) };
        namespace?;
        object?;
        Ok(Some(found))
    }

    fn match_rules(&self, rules: &[Rule], request: &Attributes<'_>, cluster: &dyn Cluster) -> Option<MatchedVersion> {
        if rules.iter().any(|rule| rule.matches(request, &request.resource)) {
            return Some(MatchedVersion { resource: request.resource.clone(), kind: request.kind.clone() });
        }
        if !self.equivalent || rules.is_empty() {
            return None;
        }
        let others = cluster.equivalents(&request.resource, request.subresource);
        let mut pairs = rules.iter().flat_map(|rule| others.iter().map(move |other| (rule, other)));
        let (_, (resource, kind)) = pairs.find(|(rule, (resource, _))| rule.matches(request, resource))?;
        Some(MatchedVersion { resource: resource.clone(), kind: kind.clone() })
    }

    fn namespace_matches(&self, request: &Attributes<'_>, cluster: &dyn Cluster) -> Result<bool, MatchError> {
        let of_namespace = request.resource.is_namespace();
        if request.namespace.is_empty() && !of_namespace {
            return Ok(true);
        }
        let selector = self.namespaces.as_ref().map_err(|why| MatchError::Selector(why.clone()))?;
        if selector.is_everything() {
            return Ok(true);
        }
        let written = matches!(request.operation, Operation::Create | Operation::Update);
        if let Some(object) = request.object.filter(|_| of_namespace && request.subresource.is_empty() && written) {
            return Ok(selector.matches(&labels(object)));
        }
        let namespace = cluster.read("", "namespaces", "", request.namespace);
        let namespace = namespace.ok_or_else(|| MatchError::NoNamespace(request.namespace.to_owned()))?;
        Ok(selector.matches(&labels(&namespace)))
    }

    fn object_matches(&self, request: &Attributes<'_>) -> Result<bool, MatchError> {
        let selector = self.objects.as_ref().map_err(|why| MatchError::Selector(why.clone()))?;
        let matches = |object: &Value| selector.matches(&labels(object));
        Ok(selector.is_everything() || request.object.is_some_and(matches) || request.old.is_some_and(matches))
    }
}

fn labels(object: &Value) -> Option<&Map> {
    object.path(&["metadata", "labels"])?.as_map()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeCluster, attributes, json};

    #[test]
    fn rules_name_operations_and_resources() {
        let cluster = FakeCluster::default();
        let pod = json(r#"{"metadata":{"name":"a","labels":{"app":"web"}}}"#);
        let mut request = attributes(&pod);
        let matches = |webhook: &str, request: &Attributes<'_>| {
            Matcher::from_webhook(&json(webhook)).matches(request, &cluster).expect("it is clear").is_some()
        };
        let rule = |operation: &str, resource: &str, more: &str| {
            format!(
                r#"{{"rules":[{{"operations":["{operation}"],"apiGroups":[""],"apiVersions":["*"],"resources":["{resource}"]{more}}}]}}"#
            )
        };
        assert!(matches(&rule("CREATE", "pods", ""), &request));
        assert!(matches(&rule("*", "*", ""), &request));
        assert!(matches(&rule("*", "pods/*", ""), &request));
        assert!(matches(&rule("*", "pods", r#","scope":"Namespaced""#), &request));
        assert!(!matches(&rule("*", "pods", r#","scope":"Cluster""#), &request));
        assert!(!matches(&rule("UPDATE", "pods", ""), &request));
        assert!(!matches(&rule("CREATE", "pods/status", ""), &request));
        assert!(!matches("{}", &request));
        request.subresource = "status";
        assert!(matches(&rule("CREATE", "pods/status", ""), &request));
        assert!(!matches(&rule("CREATE", "pods", ""), &request));
        assert!(matches(&rule("CREATE", "*/*", ""), &request));
    }

    #[test]
    fn selectors_are_about_the_namespace_and_either_object() {
        let namespace = r#"{"metadata":{"name":"a","labels":{"team":"red"}}}"#;
        let cluster = FakeCluster::with("", "namespaces", "", "a", namespace);
        let pod = json(r#"{"metadata":{"name":"a","labels":{"app":"web"}}}"#);
        let plain = json(r#"{"metadata":{"name":"a"}}"#);
        let mut request = attributes(&plain);
        let matches =
            |policy: &str, request: &Attributes<'_>| Matcher::from_policy(&json(policy)).matches(request, &cluster);
        let by_label = r#"{"objectSelector":{"matchLabels":{"app":"web"}}}"#;
        assert_eq!(matches(by_label, &request), Ok(None));
        request.old = Some(&pod);
        assert!(matches(by_label, &request).is_ok_and(|found| found.is_some()));
        let by_team = r#"{"namespaceSelector":{"matchLabels":{"team":"red"}}}"#;
        assert!(matches(by_team, &request).is_ok_and(|found| found.is_some()));
        request.namespace = "b";
        assert_eq!(matches(by_team, &request), Err(MatchError::NoNamespace("b".to_owned())));
        assert!(matches("{}", &request).is_ok_and(|found| found.is_some()));
    }
}
