//! Validation and table cells of RoleBinding and ClusterRoleBinding.

use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives};
use knarr_value::{Value, value};

pub const NATIVES: Natives = Natives {
    rules: &[("roleRef", Rule::Plain(validate_role_ref))],
    cells: &[
        ("role.ref", role_cell),
        ("rolebinding.users", |row| subjects_cell(row, "User")),
        ("rolebinding.groups", |row| subjects_cell(row, "Group")),
        ("rolebinding.serviceAccounts", |row| subjects_cell(row, "ServiceAccount")),
    ],
    ..Natives::NONE
};

/// Rejects a change of `roleRef`. The error prints Go's internal struct.
fn validate_role_ref(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if semantic_eq(scope.value, scope.old.unwrap_or(&NULL)) {
        return;
    }
    let shown = value!({"APIGroup": scope.text("apiGroup"), "Kind": scope.text("kind"), "Name": scope.text("name")});
    errors.push(FieldError::invalid(scope.path.text(), shown, "field is immutable"));
}

fn role_cell(row: &Row<'_>) -> Value {
    format!("{}/{}", row.object.str_at(&["roleRef", "kind"]), row.object.str_at(&["roleRef", "name"])).into()
}

fn subjects_cell(row: &Row<'_>, kind: &str) -> Value {
    let of_kind = row.object.list_at(&["subjects"]).iter().filter(|s| s.str_at(&["kind"]) == kind);
    let names = of_kind.map(|s| match kind {
        "ServiceAccount" => format!("{}/{}", s.str_at(&["namespace"]), s.str_at(&["name"])),
        _ => s.str_at(&["name"]).to_owned(),
    });
    names.collect::<Vec<_>>().join(", ").into()
}
