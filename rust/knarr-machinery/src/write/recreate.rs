//! The create options `recreates` and `keepStatus`, with which an undo brings back a deleted object in one write.

use knarr_admission::AuthorizationAttributes;
use knarr_base::WallTime;
use knarr_schema::ownership::{self, Manager};
use knarr_value::Value;

use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Request, Verb};
use crate::status::Status;
use crate::write::meta;

/// Keeps the managedFields of the body, if they are well formed. The writer does not become the owner of any field.
pub(crate) fn keep_managers(entry: &KindEntry, value: Value, manager: &Manager, now: WallTime) -> Value {
    let mut unchanged = value.clone();
    unchanged.remove_path(&["metadata", "managedFields"]);
    entry.with_schema(|schema| ownership::update(schema, Some(&unchanged), value, manager, now))
}

/// Whether the request is a create with `keepStatus`. Other verbs ignore the option, even if they create the object.
pub(crate) fn keeps_status(request: &Request) -> bool {
    request.options.keep_status && request.verb == Verb::Create
}

/// Runs the kind's `prepare_create` on a new object. With `keepStatus`, the object keeps its status. It also keeps its
/// generation, because the status says which generation the controller has seen.
pub(crate) fn prepare(request: &Request, value: &mut Value) {
    let compiled = &request.kind.compiled;
    if !keeps_status(request) {
        return compiled.prepare_create(value);
    }
    let status = value.get("status").cloned();
    let generation = value.path(&["metadata", "generation"]).and_then(Value::as_i64);
    compiled.prepare_create(value);
    if let Some(status) = status {
        value.set_path(&["status"], status);
    }
    // The upper limit leaves room for the increments of later updates.
    if let Some(generation) = generation.filter(|given| (1..=i64::MAX / 2).contains(given)) {
        meta::set(value, "generation", generation);
    }
}

fn has_status_subresource(request: &Request) -> bool {
    request.kind.compiled.custom.as_ref().is_some_and(|custom| custom.status)
}

impl Machinery {
    /// Checks a create with `keepStatus`. Errors: 400 for a built-in kind, and 403 for a user who may not update the
    /// status of this object.
    pub(crate) fn authorize_kept_status(&self, request: &Request, name: &str) -> Result<(), Status> {
        let kind = &request.kind.compiled;
        if kind.custom.is_none() {
            return Err(Status::bad_request("keepStatus is supported only for custom resources"));
        }
        let access = AuthorizationAttributes {
            verb: "update",
            path: "",
            group: &kind.group,
            resource: &kind.plural,
            subresource: "status",
            namespace: &request.namespace,
            name,
            node_name: None,
        };
        if !has_status_subresource(request) || self.authorize(&request.user, &access).allowed {
            return Ok(());
        }
        let why = format!("keepStatus needs the permission to update {}/status", kind.plural);
        Err(Status::forbidden(request.kind.name(), name, why))
    }

    /// Runs the validating webhooks and policies of the status subresource on a create with `keepStatus`. They see a
    /// status update of an object that had no status.
    pub(crate) async fn admit_kept_status(
        &self,
        request: &Request,
        value: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let mut old = value.clone();
        if !has_status_subresource(request) || old.remove_path(&["status"]).is_none() {
            return Ok(());
        }
        let name = meta::name(value).into();
        let update = Request { verb: Verb::Update, name, subresource: "status".into(), ..request.clone() };
        self.run_validating_webhooks(&update, Some(value), Some(&old), warnings).await
    }
}
