//! Namespace: its finalizers, the label with its name, its deletion, and the admission plugin NamespaceLifecycle, which
//! refuses new objects in a namespace that is missing or being deleted.

use knarr_schema::admission::{
    AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_object, not_found,
};
use knarr_schema::behavior::{Behavior, DeleteAction, Deletion};
use knarr_schema::library::{Rule, rule_with_args};
use knarr_schema::metadata::{self, FOREGROUND, ORPHAN};
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, formats};
use knarr_value::Value;
use serde::Deserialize;

use crate::build_plugin;

pub const NATIVES: Natives = Natives {
    rules: &[("finalizers", Rule::With(|given| rule_with_args(given, validate_finalizers)))],
    defaults: &[("namespaceLabel", set_name_label)],
    steps: &[("namespaceFinalizer", add_finalizer)],
    plugins: &[("NamespaceLifecycle", build_plugin::<NamespaceLifecycle>)],
    behaviors: &[("namespace", |_| Ok(Box::new(NamespaceBehavior)))],
    ..Natives::NONE
};

/// Options of the finalizer rule.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FinalizerOptions {
    /// Report errors on each finalizer's index instead of on the list.
    #[serde(default)]
    each: bool,
}

/// Checks a namespace's own finalizers: each must have a domain, or be one of Kubernetes'.
fn validate_finalizers(given: &FinalizerOptions, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    for (index, name) in scope.value.items().iter().enumerate() {
        let name = name.as_str().unwrap_or("");
        let path = if given.each { scope.path.index(index).text() } else { scope.path.text() };
        for message in formats::validate_qualified_name(name) {
            errors.push(FieldError::invalid(path.as_str(), name, message));
        }
        let standard = matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
        if !name.contains('/') && !standard {
            let detail = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(FieldError::invalid(path, name, detail));
        }
    }
}

/// Sets the label with the namespace's name, for selectors.
fn set_name_label(namespace: &mut Value) {
    let name = namespace.str_at(&["metadata", "name"]).to_string();
    if name.is_empty() {
        return;
    }
    namespace.set_path(&["metadata", "labels", "kubernetes.io/metadata.name"], name.as_str());
    if let Some(labels) = namespace.path_mut(&["metadata", "labels"]).and_then(Value::as_map_mut) {
        labels.sort_keys();
    }
}

/// Adds the finalizer that the namespace controller removes when the namespace is empty.
fn add_finalizer(namespace: &mut Value, _old: Option<&Value>) {
    let list = namespace.list_at(&["spec", "finalizers"]);
    if list.iter().any(|f| f.as_str() == Some("kubernetes")) {
        return;
    }
    let mut list = list.to_vec();
    list.push(Value::from("kubernetes"));
    namespace.set_path(&["spec", "finalizers"], Value::List(list));
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NamespaceLifecycle {
    #[serde(default)]
    immortal: Vec<String>,
}

fn is_namespace_request(request: &AdmissionRequest<'_>) -> bool {
    request.group.is_empty() && request.resource == "namespaces"
}

impl Plugin for NamespaceLifecycle {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, _: &Value, reads: &mut Vec<ObjectQuery>) {
        let inside = !request.namespace.is_empty() && !is_namespace_request(request);
        if pass == Pass::Mutate && inside && request.operation == Operation::Create {
            reads.push(ObjectQuery::new("", "namespaces", "", request.namespace));
        }
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, value: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        if is_namespace_request(request) {
            let immortal = self.immortal.iter().any(|name| name == request.name);
            if request.operation == Operation::Delete && immortal {
                return Err(request.forbidden(value, "this namespace may not be deleted"));
            }
            return Ok(());
        }
        if request.namespace.is_empty() || request.operation != Operation::Create {
            return Ok(());
        }
        let Some(namespace) = find_object(reads, "namespaces", request.namespace) else {
            return Err(not_found("namespaces", request.namespace));
        };
        if namespace.str_at(&["status", "phase"]) != "Terminating" {
            return Ok(());
        }
        let name = request.namespace;
        let why = format!("unable to create new content in namespace {name} because it is being terminated");
        let mut denied = request.forbidden(value, why);
        denied.causes.push((
            "NamespaceTerminating".into(),
            format!("namespace {name} is being terminated"),
            "metadata.namespace".into(),
        ));
        Err(denied)
    }
}

/// Marks a deleted namespace as Terminating, and removes it once `metadata.finalizers` and `spec.finalizers` are empty.
struct NamespaceBehavior;

impl Behavior for NamespaceBehavior {
    fn is_held(&self, namespace: &Value) -> bool {
        namespace.path(&["spec", "finalizers"]).and_then(Value::as_list).is_some_and(|list| !list.is_empty())
    }

    fn delete(&self, old: &Value, deletion: &Deletion<'_>) -> Option<DeleteAction> {
        if metadata::is_deleting(old) {
            let held = self.is_held(old) || metadata::has_finalizers(old);
            return Some(if held { DeleteAction::Leave } else { DeleteAction::Remove });
        }
        let mut new = old.clone();
        metadata::set(&mut new, "deletionTimestamp", metadata::timestamp(deletion.now));
        new.set_path(&["status", "phase"], "Terminating");
        let wants = |finalizer: &str, policy: &str| match (deletion.orphan_dependents, deletion.propagation_policy) {
            (Some(orphan), _) => orphan && finalizer == ORPHAN,
            (None, Some(given)) => given == policy,
            (None, None) => metadata::finalizers(old).any(|one| one == finalizer),
        };
        let others = metadata::finalizers(old).filter(|one| *one != ORPHAN && *one != FOREGROUND);
        let mut finalizers: Vec<String> = others.map(str::to_owned).collect();
        for (finalizer, policy) in [(ORPHAN, "Orphan"), (FOREGROUND, "Foreground")] {
            if wants(finalizer, policy) {
                finalizers.push(finalizer.to_owned());
            }
        }
        metadata::set_finalizers(&mut new, &finalizers);
        Some(DeleteAction::Mark(new))
    }
}
