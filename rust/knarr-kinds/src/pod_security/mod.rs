//! PodSecurity: an admission plugin that enforces the Pod Security level in the labels of a namespace.
//!
//! ```text
//! pod-security.kubernetes.io/enforce: baseline            refuses pods that violate this level
//! pod-security.kubernetes.io/enforce-version: v1.30       with the checks of this version; default: the newest
//! pod-security.kubernetes.io/warn: restricted             warns whoever creates such pods or templates
//! pod-security.kubernetes.io/audit: restricted            notes violations in the audit event
//! ```
//! A missing label takes its value from the cluster's [`Defaults`]. Pods that match the [`Exemptions`] are not checked.

mod audit;
mod checks;
mod policy;

use std::collections::{BTreeMap, BTreeSet};

use knarr_schema::admission::{
    AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_object, find_objects,
};
use knarr_schema::rules::NULL;
use knarr_schema::{FieldError, Natives, metadata};
use knarr_value::Value;
use serde::Deserialize;

use crate::pod_security::checks::{Violation, violations};
use crate::pod_security::policy::{Defaults, Level, LevelVersion, Policy};
use crate::{build_plugin, list, text};

pub const NATIVES: Natives = Natives { plugins: &[("PodSecurity", build_plugin::<PodSecurity>)], ..Natives::NONE };

/// The maximum number of existing pods to check when a namespace's level changes.
const PODS_MAX: usize = 3000;

/// Formats a pod's violations as one line.
fn describe_violations(violations: &[Violation]) -> String {
    let lines = violations.iter().map(|one| match &one.detail[..] {
        "" => one.reason.clone(),
        detail => format!("{} ({detail})", one.reason),
    });
    lines.collect::<Vec<_>>().join(", ")
}

/// The admission plugin, with the settings of a PodSecurityConfiguration.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PodSecurity {
    defaults: Defaults,
    exemptions: Exemptions,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Exemptions {
    usernames: BTreeSet<String>,
    namespaces: BTreeSet<String>,
    runtime_classes: BTreeSet<String>,
}

impl PodSecurity {
    /// The policy of a namespace, and the errors in its labels.
    fn namespace_policy(&self, namespace: &Value) -> (Policy, Vec<FieldError>) {
        self.defaults.0.with_labels(policy::labels(namespace))
    }

    /// Returns why a pod or template is exempt, if it is.
    fn exemption_reason(&self, request: &AdmissionRequest<'_>, pod: &Value) -> Option<&'static str> {
        if self.exemptions.namespaces.contains(request.namespace) {
            Some("namespace")
        } else if self.exemptions.usernames.contains(request.user.name.as_str()) {
            Some("user")
        } else {
            self.has_exempt_runtime_class(pod).then_some("runtimeClass")
        }
    }

    fn has_exempt_runtime_class(&self, pod: &Value) -> bool {
        self.exemptions.runtime_classes.contains(pod.str_at(&["spec", "runtimeClassName"]))
    }

    fn namespace_warnings(&self, old: Option<&Value>, namespace: &Value, reads: Reads<'_>) -> Vec<String> {
        let (name, policy) = (metadata::name(namespace), self.namespace_policy(namespace).0);
        if old.is_some_and(|old| !is_stricter(policy.enforce, self.namespace_policy(old).0.enforce)) {
            return Vec::new();
        }
        if !self.exemptions.namespaces.contains(name) {
            let pods = find_objects(reads, "pods").filter(|pod| !self.has_exempt_runtime_class(pod));
            return check_existing_pods(name, policy.enforce, pods.collect());
        }
        let ignored = policy.describe_labels(&self.defaults.0, policy::labels(namespace));
        let warning = |ignored| {
            format!("namespace \"{name}\" is exempt from Pod Security, and the policy ({ignored}) will be ignored")
        };
        ignored.map(warning).into_iter().collect()
    }
}

/// Returns the request's Pod, or the pod template of a workload.
fn pod_or_template<'v>(request: &AdmissionRequest<'_>, object: &'v Value) -> Option<&'v Value> {
    let template = match request.resource {
        "pods" => Some(object),
        "podtemplates" => object.get("template"),
        "cronjobs" => object.path(&["spec", "jobTemplate", "spec", "template"]),
        _ => object.path(&["spec", "template"]),
    };
    template.filter(|template| !template.is_null())
}

/// Whether a write could violate the policy in a new way. In an existing pod only images can change, and ephemeral
/// containers can be added.
fn needs_check(request: &AdmissionRequest<'_>, object: &Value) -> bool {
    match (request.operation, request.resource) {
        (Operation::Delete, _) => false,
        (Operation::Update, "pods") => {
            let images = |pod: &Value| -> Vec<(String, String)> {
                let spec = pod.get("spec").unwrap_or(&NULL);
                let lists = ["initContainers", "containers", "ephemeralContainers"].map(|field| list(spec, field));
                let all = lists.into_iter().flatten();
                all.map(|one| (text(one, "name").to_owned(), text(one, "image").to_owned())).collect()
            };
            request.subresource != "status" && request.old.is_some_and(|old| images(old) != images(object))
        }
        _ => request.subresource.is_empty(),
    }
}

/// Whether the policy of a namespace may have become stricter. Any change of version counts, unless the new level is
/// privileged.
fn is_stricter(new: LevelVersion, old: LevelVersion) -> bool {
    new != old && new.level != Level::Privileged && (new.version != old.version || new.level > old.level)
}

impl Plugin for PodSecurity {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, object: &Value, reads: &mut Vec<ObjectQuery>) {
        // Read the namespace even if a pod update needs no check, because the update's audit event says whether the
        // namespace is privileged.
        let is_annotated = pass == Pass::Warn && request.resource == "pods" && request.subresource != "status";
        if !matches!(pass, Pass::Validate | Pass::Warn) || !(is_annotated || needs_check(request, object)) {
            return;
        }
        if request.resource != "namespaces" {
            if pass == Pass::Warn || request.resource == "pods" {
                reads.push(ObjectQuery::new("", "namespaces", "", request.namespace));
            }
        } else if let (Pass::Warn, Some(old)) = (pass, request.old)
            && is_stricter(self.namespace_policy(object).0.enforce, self.namespace_policy(old).0.enforce)
        {
            reads.push(ObjectQuery::new("", "pods", metadata::name(object), ""));
        }
    }

    fn validate(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !needs_check(request, object) {
            return Ok(());
        }
        if request.resource == "namespaces" {
            let errors = self.namespace_policy(object).1;
            let known = request.old.is_some_and(|old| self.namespace_policy(old).1 == errors);
            return if errors.is_empty() || known { Ok(()) } else { Err(invalid_namespace_denial(object, &errors)) };
        }
        let Some(namespace) =
            find_object(reads, "namespaces", request.namespace).filter(|_| request.resource == "pods")
        else {
            return Ok(());
        };
        if self.exemption_reason(request, object).is_some() {
            return Ok(());
        }
        let standard = self.namespace_policy(namespace).0.enforce;
        let violations = violations(object, standard.level, standard.version);
        if violations.is_empty() {
            return Ok(());
        }
        let why = format!("violates PodSecurity \"{standard}\": {}", describe_violations(&violations));
        Err(request.forbidden(object, why))
    }

    fn annotations(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Vec<(String, String)> {
        let notes = self.audit_annotations(request, object, reads).into_iter();
        notes.map(|(key, value)| ([policy::LABEL, key].concat(), value)).collect()
    }

    fn warnings(&self, request: &AdmissionRequest<'_>, object: &Value, reads: Reads<'_>) -> Vec<String> {
        if !needs_check(request, object) {
            return Vec::new();
        }
        if request.resource == "namespaces" {
            return self.namespace_warnings(request.old, object, reads);
        }
        let namespace = find_object(reads, "namespaces", request.namespace);
        let (Some(namespace), Some(pod)) = (namespace, pod_or_template(request, object)) else { return Vec::new() };
        if self.exemption_reason(request, pod).is_some() {
            return Vec::new();
        }
        let standard = self.namespace_policy(namespace).0.warn;
        let violations = violations(pod, standard.level, standard.version);
        match violations.is_empty() {
            true => Vec::new(),
            false => vec![format!("would violate PodSecurity \"{standard}\": {}", describe_violations(&violations))],
        }
    }
}

fn join_errors(errors: &[FieldError]) -> String {
    let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
    if let [one] = &lines[..] { one.clone() } else { format!("[{}]", lines.join(", ")) }
}

fn invalid_namespace_denial(namespace: &Value, errors: &[FieldError]) -> Denial {
    let name = metadata::name(namespace);
    let lines = join_errors(errors);
    let cause = |error: &FieldError| (error.reason.cause().to_owned(), error.message(), error.path.clone());
    Denial {
        code: 422,
        reason: "Invalid",
        message: format!("Namespace {} is invalid: {lines}", knarr_schema::error::quote(name)),
        causes: errors.iter().map(cause).collect(),
        group: "".into(),
        resource: "Namespace".into(),
        name: name.into(),
    }
}

/// Warns about existing pods that violate a new level. At most `PODS_MAX` pods are checked, so one pod of each
/// controller is checked before any further replicas.
fn check_existing_pods(namespace: &str, standard: LevelVersion, pods: Vec<&Value>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let (first, others): (Vec<&Value>, Vec<&Value>) = pods.into_iter().partition(|pod| {
        let owners = pod.list_at(&["metadata", "ownerReferences"]);
        let controller = owners.iter().find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true));
        controller.is_none_or(|owner| seen.insert(text(owner, "uid")))
    });
    let total = first.len() + others.len();
    let mut found: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for pod in first.into_iter().chain(others).take(PODS_MAX) {
        let reasons: Vec<String> =
            violations(pod, standard.level, standard.version).into_iter().map(|one| one.reason).collect();
        if !reasons.is_empty() {
            found.entry(reasons.join(", ")).or_default().push(metadata::name(pod));
        }
    }
    let mut lines = Vec::new();
    if total > PODS_MAX {
        lines.push(format!(
            "new PodSecurity enforce level only checked against the first {PODS_MAX} of {total} existing pods"
        ));
    }
    if !found.is_empty() {
        lines.push(format!(
            "existing pods in namespace \"{namespace}\" violate the new PodSecurity enforce level \"{standard}\""
        ));
    }
    let mut each: Vec<String> = found
        .into_iter()
        .map(|(reasons, names)| {
            let first = names.iter().min().copied().unwrap_or("");
            match names.len() {
                1 => format!("{first}: {reasons}"),
                2 => format!("{first} (and 1 other pod): {reasons}"),
                count => format!("{first} (and {} other pods): {reasons}", count - 1),
            }
        })
        .collect();
    each.sort();
    lines.extend(each);
    lines
}
