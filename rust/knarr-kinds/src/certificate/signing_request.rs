//! CertificateSigningRequest: table cells.

use knarr_schema::table::{Row, human_duration};
use knarr_value::Value;

/// Shows the approval state and the outcome, such as `Approved,Issued`.
pub fn condition_cell(row: &Row<'_>) -> Value {
    let conditions = row.object.list_at(&["status", "conditions"]);
    let has = |kind: &str| conditions.iter().any(|condition| condition.str_at(&["type"]) == kind);
    let decision = ["Denied", "Approved"].into_iter().find(|kind| has(kind)).unwrap_or("Pending");
    let failed = if has("Failed") { ",Failed" } else { "" };
    let issued = if row.object.str_at(&["status", "certificate"]).is_empty() { "" } else { ",Issued" };
    format!("{decision}{failed}{issued}").into()
}

pub fn duration_cell(row: &Row<'_>) -> Value {
    let seconds = row.object.path(&["spec", "expirationSeconds"]).and_then(Value::as_i64);
    seconds.map_or_else(|| "<none>".to_owned(), human_duration).into()
}
