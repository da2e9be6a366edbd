//! StorageVersionMigration: validation of its status, table cells. Source: `pkg/apis/storagemigration/validation`.

use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives};
use knarr_value::Value;

use crate::{list, text};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("migrationResourceVersion", Rule::Plain(validate_resource_version)),
        ("migrationOutcome", Rule::Plain(validate_outcome)),
    ],
    cells: &[("migration.resource", resource_cell), ("migration.status", status_cell)],
    ..Natives::NONE
};

/// Checks that a resourceVersion is empty, or a positive number without leading zeros.
fn validate_resource_version(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let version = scope.value.as_str().unwrap_or_default();
    if version.starts_with('0') || !version.bytes().all(|byte| byte.is_ascii_digit()) {
        let detail = format!("resource version is not well formed: {version}");
        errors.push(FieldError::invalid(scope.path.text(), version, detail));
    }
}

fn true_condition_types(status: &Value) -> impl DoubleEndedIterator<Item = &str> {
    list(status, "conditions").iter().filter(|each| text(each, "status") == "True").map(|each| text(each, "type"))
}

/// Checks that a status is not both Succeeded and Failed, and that neither condition is withdrawn once it is true.
fn validate_outcome(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let has = |status: &Value, outcome: &str| true_condition_types(status).any(|each| each == outcome);
    let mut reject = |detail: String| {
        let conditions = scope.value.get("conditions").cloned().unwrap_or_default();
        errors.push(FieldError::invalid(scope.path.child("conditions"), conditions, detail));
    };
    if has(scope.value, "Succeeded") && has(scope.value, "Failed") {
        reject("Both success and failed conditions cannot be true at the same time".to_owned());
    }
    for (outcome, title) in [("Succeeded", "Success"), ("Failed", "Failed")] {
        if scope.old.is_some_and(|old| has(old, outcome)) && !has(scope.value, outcome) {
            reject(format!("{title} condition cannot be set to false once it is true"));
        }
    }
}

fn resource_cell(row: &Row<'_>) -> Value {
    let resource = row.object.str_at(&["spec", "resource", "resource"]);
    match row.object.str_at(&["spec", "resource", "group"]) {
        "" => resource.into(),
        group => format!("{resource}.{group}").into(),
    }
}

fn status_cell(row: &Row<'_>) -> Value {
    let mut types = row.object.get("status").into_iter().flat_map(true_condition_types);
    types.rfind(|each| matches!(*each, "Running" | "Failed" | "Succeeded")).unwrap_or("Unknown").into()
}
