//! Validates the `matchConditions` of webhooks and policies.

use std::collections::BTreeSet;

use knarr_cel::admission::Environment;
use knarr_cel::{Error, Type};
use knarr_schema::error::Reason;
use knarr_schema::library::Rule;
use knarr_schema::path::Path;
use knarr_schema::rules::Scope;
use knarr_schema::{FieldError, Natives, check_format, formats};
use knarr_value::Value;

use crate::text;

pub const NATIVES: Natives =
    Natives { rules: &[("matchConditions", Rule::Plain(validate_webhook_conditions))], ..Natives::NONE };

const CONDITIONS_MAX: usize = 64;

/// Validates a webhook's conditions, unless an update leaves them unchanged.
fn validate_webhook_conditions(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if scope.old != Some(scope.value) {
        validate_match_conditions(scope.value, &Environment::new(false), scope.path, errors);
    }
}

pub fn validate_match_conditions(
    conditions: &Value,
    environment: &Environment,
    path: &Path<'_>,
    errors: &mut Vec<FieldError>,
) {
    let conditions = conditions.items();
    if conditions.len() > CONDITIONS_MAX {
        errors.push(FieldError::too_many(path.text(), conditions.len(), CONDITIONS_MAX));
    }
    let mut names = BTreeSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        let here = path.index(index);
        let (name, expression) = (text(condition, "name"), text(condition, "expression").trim());
        if expression.is_empty() {
            errors.push(FieldError::required(here.child("expression"), ""));
        } else {
            validate_expression(expression, environment, &[Type::Bool], here.child("expression"), errors);
        }
        if name.is_empty() {
            errors.push(FieldError::required(here.child("name"), ""));
            continue;
        }
        check_format(formats::validate_qualified_name, name, &here.field("name"), errors);
        if !names.insert(name) {
            errors.push(FieldError::duplicate(here.child("name"), name));
        }
    }
}

/// Compiles an expression and reports its errors.
pub fn validate_expression(
    source: &str,
    environment: &Environment,
    wanted: &[Type],
    path: String,
    errors: &mut Vec<FieldError>,
) {
    errors.extend(environment.compile(source, wanted).err().map(|error| to_field_error(source, &error, path)));
}

pub fn to_field_error(source: &str, error: &Error, path: String) -> FieldError {
    match error {
        Error::Constant(_) => FieldError { path, reason: Reason::Internal, value: None, detail: error.to_string() },
        Error::Source(_) | Error::Result(_) => FieldError::invalid(path, source, error.to_string()),
    }
}
