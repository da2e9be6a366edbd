//! APIService: name validation, status of local APIs, table cells. Source: kube-aggregator `pkg/registry/apiservice`.

use knarr_schema::error::quote;
use knarr_schema::library::Rule;
use knarr_schema::rules::Scope;
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives};
use knarr_value::{Value, value};

use crate::text;

pub const NATIVES: Natives = Natives {
    rules: &[("apiServiceName", Rule::Plain(validate_name)), ("localCaBundle", Rule::Plain(validate_local_ca_bundle))],
    steps: &[("localAvailable", mark_local_available)],
    cells: &[("apiservice.service", service_cell), ("apiservice.available", available_cell)],
    ..Natives::NONE
};

fn service_reference(api_service: &Value) -> Option<&Value> {
    api_service.path(&["spec", "service"]).filter(|service| !service.is_null())
}

/// Checks that the APIService is named VERSION.GROUP.
fn validate_name(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let object = scope.value;
    let required = format!("{}.{}", object.str_at(&["spec", "version"]), object.str_at(&["spec", "group"]));
    let name = object.str_at(&["metadata", "name"]);
    if !name.is_empty() && name != required {
        let detail = format!("must be `spec.version+\".\"+spec.group`: {}", quote(&required));
        errors.push(FieldError::invalid("metadata.name", name, detail));
    }
}

/// Rejects `spec.caBundle` in an APIService that has no Service.
fn validate_local_ca_bundle(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let bytes = scope.value.as_str().unwrap_or_default().trim_end_matches('=').len() * 3 / 4;
    if bytes > 0 {
        let detail = "local APIServices may not have a caBundle";
        errors.push(FieldError::invalid(scope.path.text(), format!("{bytes} bytes"), detail));
    }
}

/// Marks a new APIService as available if it is local, that is, has no Service.
fn mark_local_available(api_service: &mut Value, _old: Option<&Value>) {
    if service_reference(api_service).is_none() {
        let condition = value!({
            "type": "Available",
            "status": "True",
            "lastTransitionTime": (api_service.path(&["metadata", "creationTimestamp"]).cloned().unwrap_or_default()),
            "reason": "Local",
            "message": "Local APIServices are always available",
        });
        api_service.set_path(&["status", "conditions"], Value::List(vec![condition]));
    }
}

fn service_cell(row: &Row<'_>) -> Value {
    let named = |service: &Value| format!("{}/{}", text(service, "namespace"), text(service, "name"));
    service_reference(row.object).map_or_else(|| "Local".to_owned(), named).into()
}

fn available_cell(row: &Row<'_>) -> Value {
    let conditions = row.object.list_at(&["status", "conditions"]);
    let available = conditions.iter().find(|condition| text(condition, "type") == "Available");
    match available.map_or(("Unknown", ""), |condition| (text(condition, "status"), text(condition, "reason"))) {
        (status @ "True", _) | (status, "") => status.into(),
        (status, reason) => format!("{status} ({reason})").into(),
    }
}
