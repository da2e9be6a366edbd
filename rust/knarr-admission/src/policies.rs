//! Joins policies with their bindings and parameters, and evaluates all ValidatingAdmissionPolicies for a request.
//!
//! Source: apiserver `pkg/admission/plugin/policy/validating/dispatcher.go`, `.../policy/generic`.

use std::cell::OnceCell;
use std::sync::Arc;

use knarr_schema::admission::{Denial, not_found};
use knarr_value::selector::LabelSelector;
use knarr_value::{Value, quote, value};

use crate::attributes::{Attributes, Cluster, Kind};
use crate::matching::{GROUP, MatchError, MatchedVersion, Matcher, is_from_manifest, is_review};
use crate::policy::{Failure, Findings, Policy};
use crate::variables::{NULL, RequestVariables, read_namespace_object};

const ANNOTATION_BYTES_MAX: usize = 10 * 1024;
const FAILURE_ANNOTATION: &str = "validation.policy.admission.k8s.io/validation_failure";
/// The maximum number of failures that `FAILURE_ANNOTATION` lists.
const AUDITED_FAILURES_MAX: usize = 50;

/// The policies that have bindings.
#[derive(Debug, Default)]
pub struct Policies(Vec<(Arc<Policy>, Vec<Binding>)>);

#[derive(Debug)]
pub(crate) struct Binding {
    pub name: String,
    /// The binding's `matchResources`. None matches every request that the policy matches.
    matching: Option<Matcher>,
    params: Option<ParamRef>,
    /// The `validationActions`: any of Deny, Warn and Audit.
    actions: Vec<String>,
}

#[derive(Debug)]
struct ParamRef {
    name: String,
    namespace: String,
    selector: Result<LabelSelector, String>,
    /// Whether `parameterNotFoundAction` is Deny.
    required: bool,
}

/// The combined result of all policies for a request.
#[derive(Debug, Default)]
pub struct PolicyOutcome {
    pub warnings: Vec<String>,
    pub denied: Option<Denial>,
    /// Audit annotations, with unique keys.
    pub annotations: Vec<(String, String)>,
    /// The failures from bindings whose actions include Audit. The failures are later joined into one annotation.
    audited: Vec<Value>,
}

impl Binding {
    fn new(binding: &Value) -> Self {
        let spec = binding.get("spec").unwrap_or(&NULL);
        let part = |name: &str| spec.get(name).filter(|part| !part.is_null());
        let actions = spec.get("validationActions").and_then(Value::as_list).unwrap_or_default();
        Self {
            name: binding.str_at(&["metadata", "name"]).to_owned(),
            matching: part("matchResources").map(Matcher::from_policy),
            params: part("paramRef").map(|given| ParamRef {
                name: given.str_at(&["name"]).to_owned(),
                namespace: given.str_at(&["namespace"]).to_owned(),
                selector: given
                    .get("selector")
                    .filter(|selector| !selector.is_null())
                    .map_or_else(|| Ok(LabelSelector::nothing()), LabelSelector::from_value)
                    .map_err(|error| error.to_string()),
                required: given.str_at(&["parameterNotFoundAction"]) == "Deny",
            }),
            actions: actions.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        }
    }

    /// Returns the parameter objects to run the policy with. There are none if the binding does not match.
    pub fn params_for(
        &self,
        policy: &Policy,
        request: &Attributes<'_>,
        cluster: &dyn Cluster,
    ) -> Result<Vec<Arc<Value>>, String> {
        match self.matching.as_ref().map(|matching| matching.matches(request, cluster)) {
            None | Some(Ok(Some(_))) => resolve_params(policy.params.as_ref(), self.params.as_ref(), request, cluster),
            Some(Ok(None)) => Ok(Vec::new()),
            Some(Err(why)) => Err(match_error_message(why)),
        }
    }

    fn has_action(&self, action: &str) -> bool {
        self.actions.iter().any(|one| one == action)
    }
}

/// Returns the version in which a policy matches a request, if it does. Fails if the policy is misconfigured.
pub(crate) fn match_policy(
    policy: &Policy,
    request: &Attributes<'_>,
    cluster: &dyn Cluster,
) -> Result<Option<MatchedVersion>, String> {
    let found = policy.matching.matches(request, cluster).map_err(match_error_message)?;
    match &policy.params {
        Some(kind) if found.is_some() && cluster.resource_of(kind).is_none() => Err(unknown_kind_message(kind)),
        _ => Ok(found),
    }
}

/// Returns a binding's parameter objects; the policy runs once for each. A single Null means no parameters.
fn resolve_params(
    kind: Option<&Kind>,
    wanted: Option<&ParamRef>,
    request: &Attributes<'_>,
    cluster: &dyn Cluster,
) -> Result<Vec<Arc<Value>>, String> {
    let (Some(kind), Some(wanted)) = (kind, wanted) else { return Ok(vec![Arc::new(Value::Null)]) };
    let Some((resource, namespaced)) = cluster.resource_of(kind) else { return Err(unknown_kind_message(kind)) };
    let namespace = match (namespaced, wanted.namespace.as_str()) {
        (true, "") if request.namespace.is_empty() => {
            let why = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources";
            return Err(why.to_owned());
        }
        (true, "") => request.namespace,
        (true, namespace) => namespace,
        (false, "") => "",
        (false, _) => return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned()),
    };
    let mut found = if wanted.name.is_empty() {
        let selector = wanted.selector.as_ref().map_err(Clone::clone)?;
        let mut all = cluster.read_all(&resource.group, &resource.plural, namespace);
        all.retain(|object| selector.matches(&object.path(&["metadata", "labels"])));
        all
    } else {
        cluster.read(&resource.group, &resource.plural, namespace, &wanted.name).into_iter().collect()
    };
    if found.is_empty() && wanted.required {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
    }
    for object in &mut found {
        if object.str_at(&["apiVersion"]) != kind.api_version() {
            *object = Arc::new(cluster.convert(object, kind));
        }
    }
    Ok(found)
}

fn unknown_kind_message(kind: &Kind) -> String {
    format!("failed to find resource referenced by paramKind: '{kind}'")
}

fn match_error_message(why: MatchError) -> String {
    match why {
        MatchError::NoNamespace(name) => not_found("namespaces", &name).message,
        MatchError::Selector(why) => why,
    }
}

impl Policies {
    /// Rebuilds the policies, compiling only those that have changed.
    pub fn rebuild(&self, policies: &[Arc<Value>], bindings: &[Arc<Value>]) -> Self {
        let compiled = policies.iter().filter_map(|policy| {
            let metadata = |field: &str| policy.str_at(&["metadata", field]);
            let name = metadata("name");
            let own = |binding: &&Arc<Value>| {
                binding.str_at(&["spec", "policyName"]) == name && is_from_manifest(binding) == is_from_manifest(policy)
            };
            let bindings: Vec<Binding> = bindings.iter().filter(own).map(|binding| Binding::new(binding)).collect();
            if bindings.is_empty() {
                return None;
            }
            let same = |known: &&Arc<Policy>| {
                !known.is_from_manifest
                    && known.uid == metadata("uid")
                    && known.resource_version == metadata("resourceVersion")
            };
            let known = self.0.iter().map(|(policy, _)| policy).find(same).cloned();
            Some((known.unwrap_or_else(|| Arc::new(Policy::compile(policy))), bindings))
        });
        Self(compiled.collect())
    }

    /// The policies whose rules name a resource, with their bindings.
    pub(crate) fn candidates(&self, group: &str, plural: &str) -> impl Iterator<Item = &(Arc<Policy>, Vec<Binding>)> {
        self.0.iter().filter(move |(policy, _)| {
            // A stored policy does not apply to requests for policies and bindings, so a broken policy can be fixed.
            let is_protected = group == GROUP && !plural.ends_with("webhookconfigurations") && !policy.is_from_manifest;
            !is_protected && !is_review(group, plural) && policy.matching.may_match(group, plural)
        })
    }

    /// Whether any policy names the resource, ignoring all other criteria.
    pub fn may_match(&self, group: &str, plural: &str) -> bool {
        self.candidates(group, plural).next().is_some()
    }

    pub fn check(&self, request: &Attributes<'_>, cluster: &dyn Cluster) -> PolicyOutcome {
        let mut outcome = PolicyOutcome::default();
        let namespace = OnceCell::new();
        for (policy, bindings) in self.candidates(&request.resource.group, &request.resource.plural) {
            let mut run = Evaluation {
                policy,
                request,
                cluster,
                namespace_object: &namespace,
                outcome: &mut outcome,
                annotations: Vec::new(),
            };
            if let Err(denied) = run.evaluate_bindings(bindings) {
                outcome.denied = Some(*denied);
                return outcome;
            }
        }
        if !outcome.audited.is_empty() {
            let failures = Value::List(std::mem::take(&mut outcome.audited)).to_string();
            // Escape HTML characters, as Go's json package does.
            let failures = failures.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
            outcome.annotations.push((FAILURE_ANNOTATION.to_owned(), failures));
        }
        outcome
    }
}

/// The evaluation of one policy for one request.
struct Evaluation<'a> {
    policy: &'a Policy,
    request: &'a Attributes<'a>,
    cluster: &'a dyn Cluster,
    /// The value of `namespaceObject`.
    namespace_object: &'a OnceCell<Result<Value, Box<Denial>>>,
    outcome: &'a mut PolicyOutcome,
    /// Audit annotations: each key with the distinct values from all bindings.
    annotations: Vec<(String, Vec<String>)>,
}

impl<'a> Evaluation<'a> {
    /// Evaluates the policy for each binding. Fails if the request's namespace does not exist.
    fn evaluate_bindings(&mut self, bindings: &[Binding]) -> Result<(), Box<Denial>> {
        let found = match match_policy(self.policy, self.request, self.cluster) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(()),
            Err(why) => {
                self.report_misconfiguration(None, &why);
                return Ok(());
            }
        };
        let variables = OnceCell::new();
        for binding in bindings {
            let params = match binding.params_for(self.policy, self.request, self.cluster) {
                Ok(params) if params.is_empty() => continue,
                Ok(params) => params,
                Err(why) => {
                    self.report_misconfiguration(Some(binding), &why);
                    continue;
                }
            };
            let namespace = self.namespace()?;
            let variables =
                variables.get_or_init(|| RequestVariables::new(self.request, &found, &found.resource, self.cluster));
            for params in params {
                let findings = self.policy.check(self.request, variables, namespace, &params, self.cluster);
                self.apply_findings(binding, findings);
            }
        }
        for (key, values) in std::mem::take(&mut self.annotations) {
            self.annotate(format!("{}/{key}", self.policy.name), values.join(", "));
        }
        Ok(())
    }

    fn namespace(&self) -> Result<&'a Value, Box<Denial>> {
        let found = self.namespace_object.get_or_init(|| read_namespace_object(self.request, self.cluster));
        found.as_ref().map_err(Clone::clone)
    }

    fn apply_findings(&mut self, binding: &Binding, findings: Findings) {
        for failure in findings.failures {
            if binding.has_action("Deny") {
                self.deny(Some(binding), &failure.message, failure.reason);
            }
            if binding.has_action("Audit") && self.outcome.audited.len() < AUDITED_FAILURES_MAX {
                let described = self.describe_failure(binding, &failure);
                self.outcome.audited.push(described);
            }
            if binding.has_action("Warn") {
                let (policy, binding, why) = (&self.policy.name, &binding.name, &failure.message);
                let warning = format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {why}"
                );
                if !self.outcome.warnings.contains(&warning) {
                    self.outcome.warnings.push(warning);
                }
            }
        }
        for (key, mut value) in findings.annotations {
            value.truncate(value.floor_char_boundary(ANNOTATION_BYTES_MAX));
            match self.annotations.iter_mut().find(|(known, _)| *known == key) {
                Some((_, values)) if values.contains(&value) => {}
                Some((_, values)) => values.push(value),
                None => self.annotations.push((key, vec![value])),
            }
        }
        for why in findings.errors {
            self.deny(Some(binding), &why, "Invalid");
        }
    }

    fn describe_failure(&self, binding: &Binding, failure: &Failure) -> Value {
        value!({
            "message": (failure.message.as_str()),
            "policy": (self.policy.name.as_str()),
            "binding": (binding.name.as_str()),
            "expressionIndex": (failure.index as i64),
            "validationActions": (binding.actions.iter().collect::<Value>()),
        })
    }

    /// Adds an audit annotation, unless the key is already set.
    fn annotate(&mut self, key: String, value: String) {
        if !self.outcome.annotations.iter().any(|(known, _)| *known == key) {
            self.outcome.annotations.push((key, value));
        }
    }

    fn report_misconfiguration(&mut self, binding: Option<&Binding>, why: &str) {
        if !self.policy.ignores_errors {
            let what = if binding.is_some() { "binding" } else { "policy" };
            self.deny(binding, &format!("failed to configure {what}: {why}"), "Invalid");
        }
    }

    /// Denies the request. Only the first denial reaches the client.
    fn deny(&mut self, binding: Option<&Binding>, why: &str, reason: &'static str) {
        if self.outcome.denied.is_some() {
            return;
        }
        let by = binding.map_or_default(|binding| format!(" with binding '{}'", binding.name));
        let why = format!("ValidatingAdmissionPolicy '{}'{by} denied request: {why}", self.policy.name);
        self.outcome.denied = Some(build_denial(self.request, why, reason));
    }
}

pub(crate) fn build_denial(request: &Attributes<'_>, why: String, reason: &'static str) -> Denial {
    let object = request.object.unwrap_or(&NULL);
    let names = [request.name, object.str_at(&["metadata", "name"]), object.str_at(&["metadata", "generateName"])];
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown");
    let resource = match request.resource.group.as_str() {
        "" => request.resource.plural.to_string(),
        group => format!("{}.{group}", request.resource.plural),
    };
    Denial {
        code: match reason {
            "Forbidden" => 403,
            "Unauthorized" => 401,
            "RequestEntityTooLarge" => 413,
            _ => 422,
        },
        reason,
        message: format!("{resource} {} is forbidden: {why}", quote(name)),
        causes: vec![(String::new(), why, String::new())],
        group: request.resource.group.clone(),
        resource: request.resource.plural.clone(),
        name: name.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FakeCluster, attributes, json};

    const PODS: &str = r#""matchConstraints":{"resourceRules":[{"operations":["*"],"apiGroups":[""],"apiVersions":["v1"],"resources":["pods"]}]}"#;

    fn object(name: &str, spec: &str) -> Arc<Value> {
        let metadata = format!(r#"{{"name":"{name}","uid":"{name}","resourceVersion":"1"}}"#);
        Arc::new(json(&format!(r#"{{"metadata":{metadata},"spec":{{{spec}}}}}"#)))
    }

    fn policies(policy: &str, binding: &str) -> Policies {
        let binding = object("b", &format!(r#""policyName":"p",{binding}"#));
        Policies::default().rebuild(&[object("p", &format!("{PODS},{policy}"))], &[binding])
    }

    fn check(policy: &str, binding: &str, cluster: &FakeCluster) -> PolicyOutcome {
        let pod = json(r#"{"metadata":{"name":"a"},"spec":{"replicas":3}}"#);
        policies(policy, binding).check(&attributes(&pod), cluster)
    }

    fn cluster() -> FakeCluster {
        FakeCluster::with("", "namespaces", "", "a", r#"{"metadata":{"name":"a","labels":{"team":"red"}}}"#)
    }

    const WRONG: &str = r#""validations":[{"expression":"object.spec.replicas < 3","message":"too many"}]"#;

    #[test]
    fn a_denied_request_is_an_invalid_object() {
        let denied = check(WRONG, r#""validationActions":["Deny"]"#, &cluster()).denied.expect("it is denied");
        let why = "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: too many";
        assert_eq!(denied.message, format!("pods \"a\" is forbidden: {why}"));
        assert_eq!((denied.code, denied.reason), (422, "Invalid"));
        assert_eq!(denied.causes, [(String::new(), why.to_owned(), String::new())]);
    }

    #[test]
    fn other_actions_warn_and_annotate() {
        let outcome = check(WRONG, r#""validationActions":["Warn","Audit"]"#, &cluster());
        assert!(outcome.denied.is_none());
        let warning = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': too many";
        assert_eq!(outcome.warnings, [warning]);
        let described = r#"[{"message":"too many","policy":"p","binding":"b","expressionIndex":0,"validationActions":["Warn","Audit"]}]"#;
        assert_eq!(outcome.annotations, [(FAILURE_ANNOTATION.to_owned(), described.to_owned())]);
    }

    #[test]
    fn one_annotation_lists_the_first_audited_failures() {
        let policy = format!(r#""validations":[{}]"#, [r#"{"expression":"false"}"#; 60].join(","));
        let outcome = check(&policy, r#""validationActions":["Audit"]"#, &cluster());
        assert_eq!(json(&outcome.annotations[0].1).items().len(), 50);
    }

    #[test]
    fn policies_do_not_apply_to_policies() {
        let everything = r#"{"operations":["*"],"apiGroups":["*"],"apiVersions":["*"],"resources":["*"]}"#;
        let policy = format!(
            r#""matchConstraints":{{"resourceRules":[{everything}]}},"validations":[{{"expression":"false"}}]"#
        );
        let binding = object("b", r#""policyName":"p","validationActions":["Deny"]"#);
        let (policies, one) = (Policies::default().rebuild(&[object("p", &policy)], &[binding]), json("{}"));
        let mut request = attributes(&one);
        let mut denies = |group: &str, plural: &str| {
            request.resource = crate::Resource { group: group.into(), version: "v1".into(), plural: plural.into() };
            policies.check(&request, &cluster()).denied.is_some()
        };
        assert!(denies("", "pods") && denies(GROUP, "validatingwebhookconfigurations"));
        assert!(!denies(GROUP, "validatingadmissionpolicies") && !denies("authentication.k8s.io", "tokenreviews"));
    }

    #[test]
    fn a_policy_without_a_binding_does_nothing() {
        let policy = object("p", &format!("{PODS},{WRONG}"));
        let other = object("b", r#""policyName":"q","validationActions":["Deny"]"#);
        assert!(Policies::default().rebuild(&[policy], &[other]).0.is_empty());
    }

    #[test]
    fn a_binding_can_match_less_than_its_policy() {
        let binding = |team: &str| {
            let selector = format!(r#"{{"matchLabels":{{"team":"{team}"}}}}"#);
            format!(r#""validationActions":["Deny"],"matchResources":{{"namespaceSelector":{selector}}}"#)
        };
        assert!(check(WRONG, &binding("red"), &cluster()).denied.is_some());
        assert!(check(WRONG, &binding("blue"), &cluster()).denied.is_none());
    }

    #[test]
    fn expressions_see_the_namespace() {
        let policy = r#""validations":[{"expression":"namespaceObject.metadata.labels.team == 'blue'"}]"#;
        assert!(check(policy, r#""validationActions":["Deny"]"#, &cluster()).denied.is_some());
        let denied =
            check(policy, r#""validationActions":["Deny"]"#, &FakeCluster::default()).denied.expect("no namespace");
        assert_eq!((denied.code, denied.message.as_str()), (404, "namespaces \"a\" not found"));
    }

    #[test]
    fn parameters_are_checked_one_by_one() {
        let policy = r#""paramKind":{"apiVersion":"v1","kind":"ConfigMap"},
            "validations":[{"expression":"object.spec.replicas <= int(params.data.max)",
                "messageExpression":"'at most ' + params.data.max"}]"#;
        let by = |reference: &str| format!(r#""validationActions":["Warn"],"paramRef":{{{reference}}}"#);
        let cluster = cluster()
            .and("", "configmaps", "a", "two", r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"two","labels":{"x":"y"}},"data":{"max":"2"}}"#)
            .and("", "configmaps", "a", "one", r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"one","labels":{"x":"y"}},"data":{"max":"1"}}"#);
        let warnings = |reference: &str| check(policy, &by(reference), &cluster).warnings;
        assert_eq!(warnings(r#""selector":{"matchLabels":{"x":"y"}},"parameterNotFoundAction":"Deny""#).len(), 2);
        assert!(warnings(r#""name":"two","parameterNotFoundAction":"Deny""#)[0].ends_with(": at most 2"));
        assert!(warnings(r#""name":"none","parameterNotFoundAction":"Allow""#).is_empty());
        let denied = check(policy, &by(r#""name":"none","parameterNotFoundAction":"Deny""#), &cluster).denied;
        let why = "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction";
        assert!(denied.is_some_and(|denied| denied.message.ends_with(why)));
    }

    #[test]
    fn an_unknown_kind_of_parameters_denies_unless_errors_are_ignored() {
        let policy = format!(r#""paramKind":{{"apiVersion":"a.b/v1","kind":"C"}},{WRONG}"#);
        let denied = check(&policy, r#""validationActions":["Deny"]"#, &cluster()).denied.expect("it is denied");
        let why = "ValidatingAdmissionPolicy 'p' denied request: failed to configure policy: failed to find resource \
                   referenced by paramKind: 'a.b/v1, Kind=C'";
        assert!(denied.message.ends_with(why), "{}", denied.message);
        let ignoring = format!(r#"{policy},"failurePolicy":"Ignore""#);
        assert!(check(&ignoring, r#""validationActions":["Deny"]"#, &cluster()).denied.is_none());
    }

    #[test]
    fn unchanged_policies_are_not_compiled_again() {
        let old = policies(WRONG, r#""validationActions":["Deny"]"#);
        let binding = object("b", r#""policyName":"p","validationActions":["Warn"]"#);
        let new = old.rebuild(&[object("p", "")], std::slice::from_ref(&binding));
        assert!(Arc::ptr_eq(&old.0[0].0, &new.0[0].0));
        assert!(new.0[0].1[0].has_action("Warn"));
    }
}
