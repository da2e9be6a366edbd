//! Roles and their bindings.

use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::same;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::table::cells::list;
use knarr_schema::{FieldError, Natives};
use knarr_value::Value;

pub const NATIVES: Natives = Natives {
    rules: &[("roleRef", Rule::Plain(role_ref))],
    cells: &[
        ("role.ref", role),
        ("rolebinding.users", |row| subjects(row, "User")),
        ("rolebinding.groups", |row| subjects(row, "Group")),
        ("rolebinding.serviceAccounts", |row| subjects(row, "ServiceAccount")),
    ],
    ..Natives::NONE
};

/// Checks `roleRef` on update: a binding cannot change its role. Printed like Go's internal struct.
fn role_ref(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    if same(scope.value, scope.old.unwrap_or(&NULL)) {
        return;
    }
    let mut shown = knarr_value::Map::new();
    for (go, json) in [("APIGroup", "apiGroup"), ("Kind", "kind"), ("Name", "name")] {
        shown.insert(go, scope.text(json));
    }
    errors.push(FieldError::invalid(scope.path.text(), Value::Map(shown), "cannot change roleRef"));
}

fn role(row: &Row<'_>) -> Value {
    format!("{}/{}", row.object.str_at(&["roleRef", "kind"]), row.object.str_at(&["roleRef", "name"])).into()
}

fn subjects(row: &Row<'_>, kind: &str) -> Value {
    let of_kind = list(row.object, &["subjects"]).iter().filter(|s| s.str_at(&["kind"]) == kind);
    let names = of_kind.map(|s| match kind {
        "ServiceAccount" => format!("{}/{}", s.str_at(&["namespace"]), s.str_at(&["name"])),
        _ => s.str_at(&["name"]).to_owned(),
    });
    names.collect::<Vec<_>>().join(", ").into()
}
