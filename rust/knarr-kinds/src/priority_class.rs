//! PriorityClass: the admission plugin Priority. A pod gets the priority value of its class. A pod that names no class
//! gets the value of the default class. There is at most one default class, and the built-in classes cannot be deleted.

use knarr_schema::Natives;
use knarr_schema::admission::{
    AdmissionRequest, Denial, ObjectQuery, Operation, Pass, Plugin, Reads, find_object, find_objects,
};
use knarr_value::Value;

use crate::plugin_without_settings;

pub const NATIVES: Natives =
    Natives { plugins: &[("Priority", |settings| plugin_without_settings(settings, Priority))], ..Natives::NONE };

struct Priority;

const GROUP: &str = "scheduling.k8s.io";
const CLASSES: &str = "priorityclasses";
/// The name prefix reserved for built-in PriorityClasses.
const SYSTEM_PREFIX: &str = "system-";
const PREEMPT_LOWER: &str = "PreemptLowerPriority";

fn is_default(class: &Value) -> bool {
    class.get("globalDefault").and_then(Value::as_bool) == Some(true)
}

fn priority_value(class: &Value) -> i64 {
    class.get("value").and_then(Value::as_i64).unwrap_or(0)
}

/// Finds the default class. If there are several, the lowest value wins, as in Kubernetes.
fn default_class<'r>(reads: Reads<'r>) -> Option<&'r Value> {
    find_objects(reads, CLASSES).filter(|class| is_default(class)).min_by_key(|class| priority_value(class))
}

impl Plugin for Priority {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, object: &Value, reads: &mut Vec<ObjectQuery>) {
        if !request.subresource.is_empty() {
            return;
        }
        // Without a class name, read all classes to find the default.
        let wanted = match (pass, request.resource == CLASSES, request.operation) {
            (Pass::Mutate, false, Operation::Create) => Some(object.str_at(&["spec", "priorityClassName"])),
            (Pass::Validate, true, Operation::Create | Operation::Update) => is_default(object).then_some(""),
            _ => None,
        };
        reads.extend(wanted.map(|name| ObjectQuery::new(GROUP, CLASSES, "", name)));
    }

    fn mutate(&self, request: &AdmissionRequest<'_>, pod: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
        match request.operation {
            _ if request.resource == CLASSES || !request.subresource.is_empty() => {}
            Operation::Create => admit_new_pod(request, pod, reads)?,
            Operation::Update => admit_pod_update(request, pod),
            Operation::Delete => {}
        }
        Ok(())
    }

    fn validate(&self, request: &AdmissionRequest<'_>, class: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if request.resource != CLASSES || !request.subresource.is_empty() {
            return Ok(());
        }
        let name = class.str_at(&["metadata", "name"]);
        if request.operation == Operation::Delete {
            if name.starts_with(SYSTEM_PREFIX) {
                return Err(request.forbidden(class, "this is a system priority class and cannot be deleted"));
            }
            return Ok(());
        }
        let other = default_class(reads).map(|known| known.str_at(&["metadata", "name"]));
        match other.filter(|other| is_default(class) && (request.operation == Operation::Create || *other != name)) {
            Some(other) => {
                let why = format!("PriorityClass {other} is already marked as default. Only one default can exist");
                Err(request.forbidden(class, why))
            }
            None => Ok(()),
        }
    }
}

/// Restores `priority` and `preemptionPolicy` if an update omits them.
fn admit_pod_update(request: &AdmissionRequest<'_>, pod: &mut Value) {
    for field in ["priority", "preemptionPolicy"] {
        let kept = request.old.and_then(|old| old.path(&["spec", field])).filter(|v| !v.is_null()).cloned();
        if let (None | Some(Value::Null), Some(kept)) = (pod.path(&["spec", field]), kept) {
            pod.set_path(&["spec", field], kept);
        }
    }
}

fn admit_new_pod(request: &AdmissionRequest<'_>, pod: &mut Value, reads: Reads<'_>) -> Result<(), Denial> {
    let name = pod.str_at(&["spec", "priorityClassName"]).to_string();
    let class = if name.is_empty() { default_class(reads) } else { find_object(reads, CLASSES, &name) };
    if class.is_none() && !name.is_empty() {
        return Err(request.forbidden(pod, format!("no PriorityClass with name {name} was found")));
    }
    let priority = class.map_or(0, priority_value);
    let policy = match class.map_or("", |class| class.str_at(&["preemptionPolicy"])) {
        "" => PREEMPT_LOWER,
        policy => policy,
    };
    if let Some(given) = pod.path(&["spec", "priority"]).and_then(Value::as_i64)
        && given != priority
    {
        let why = format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission controller computed {priority} from the given PriorityClass name"
        );
        return Err(request.forbidden(pod, why));
    }
    let given = pod.str_at(&["spec", "preemptionPolicy"]);
    if !given.is_empty() && given != policy {
        let why = format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority admission controller computed {policy} from the given PriorityClass name"
        );
        return Err(request.forbidden(pod, why));
    }
    if let Some(class) = class {
        pod.set_path(&["spec", "priorityClassName"], class.str_at(&["metadata", "name"]));
    }
    pod.set_path(&["spec", "priority"], priority);
    pod.set_path(&["spec", "preemptionPolicy"], policy);
    Ok(())
}
