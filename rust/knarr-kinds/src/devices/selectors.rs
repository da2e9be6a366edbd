//! The CEL expressions that select devices.

use std::collections::BTreeSet;

use knarr_base::limits::DEVICE_SEARCH_STEPS_MAX;
use knarr_cel::device::{COST_MAX, SOURCE_BYTES_MAX, Selector};
use knarr_schema::FieldError;
use knarr_schema::rules::Scope;
use knarr_value::Value;

use crate::list;

/// The work limit for compiling all new selectors of an object. The scheduler must be able to compile them again within
/// one scheduling attempt.
const COMPILE_WORK_MAX: u64 = DEVICE_SEARCH_STEPS_MAX / 2;

/// Compiles the selectors in a class's spec or in a claim's `devices`. Selectors that are already in the old object are
/// accepted without a check.
pub fn validate(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let stored = scope.old.into_iter().flat_map(|old| expressions(old, ""));
    let mut valid: BTreeSet<&str> = stored.map(|(_, source)| source).collect();
    let mut work = 0;
    for (path, source) in expressions(scope.value, &scope.path.text()) {
        // Skip an empty or overlong expression, because a rule in the kind's declaration reports it.
        if !(1..=SOURCE_BYTES_MAX).contains(&source.len()) || valid.contains(source) {
            continue;
        }
        match Selector::compile(source, &mut work) {
            Ok(selector) if selector.cost_max() <= COST_MAX && work <= COMPILE_WORK_MAX => {
                valid.insert(source);
            }
            Ok(_) => errors.push(FieldError::forbidden(path, "too complex, exceeds cost limit")),
            Err(error) => errors.push(FieldError::invalid(path, source, error.to_string())),
        }
        if work > COMPILE_WORK_MAX {
            return;
        }
    }
}

/// All expressions below `owner`, with their paths.
fn expressions<'a>(owner: &'a Value, path: &str) -> Vec<(String, &'a str)> {
    let mut found = Vec::new();
    for (index, selector) in list(owner, "selectors").iter().enumerate() {
        found.push((format!("{path}.selectors[{index}].cel.expression"), selector.str_at(&["cel", "expression"])));
    }
    if let Some(request) = owner.get("exactly") {
        found.extend(expressions(request, &format!("{path}.exactly")));
    }
    for field in ["requests", "firstAvailable"] {
        for (index, request) in list(owner, field).iter().enumerate() {
            found.extend(expressions(request, &format!("{path}.{field}[{index}]")));
        }
    }
    found
}
