//! The watch verb: turns the options of a request into a watcher, and registers it with the watch hub.

use std::sync::Arc;
use std::time::Duration;

use knarr_base::Revision;
use knarr_store::StoreError;
use knarr_value::Str;
use knarr_watch::{ChangedFields, InitialObjects, WatchSpec, hash_user};

use crate::conversion::WatchConverter;
use crate::encode::frames;
use crate::encode::object;
use crate::encode::table::IncludeObject;
use crate::machinery::Machinery;
use crate::request::{Encoding, Form, Options, Request, Response};
use crate::status::Status;
use crate::verbs::list::{self, Selection};

/// The shortest default timeout of a watch, in seconds (kube-apiserver's --min-request-timeout). If the client sets no
/// timeout, the watch lasts a random 30 to 60 minutes, so that watches do not all end at once.
const TIMEOUT_SECONDS_MIN: u64 = 1800;

pub(crate) async fn watch(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    let options = &request.options;
    list::check_options(options, true)?;
    let mut selection = Selection::parse(request)?;
    let changed = changed_fields(request)?;
    let from = list::parse_revision(&options.resource_version).map_err(Status::internal_without_reason)?;
    let include = IncludeObject::parse(&options.include_object)?;
    let (encoding, first_encoding) = frames::register_encodings(machinery, &request.kind, request.accept, include);
    let timeout = match options.timeout_seconds {
        Some(seconds) if seconds > 0 => seconds as u64,
        _ => TIMEOUT_SECONDS_MIN + machinery.random() % TIMEOUT_SECONDS_MIN,
    };
    if !machinery.store.standing().serves {
        return Err(machinery.store_error_status(&StoreError::NoLeader));
    }
    // Send the existing objects if sendInitialEvents asks for them. That is the default when the resourceVersion is
    // unset or 0.
    let with_initial = options.send_initial_events.unwrap_or(from == 0);
    let (from, initial) = if with_initial {
        let listed = list_initial_objects(machinery, request, &selection).await?;
        let bookmark = options.send_initial_events == Some(true) && options.allow_watch_bookmarks;
        (listed.meta.revision, Some(InitialObjects { objects: listed.records, bookmark }))
    } else if from == 0 {
        (machinery.barrier().await?, None)
    } else {
        // The client may have seen changes at another member that this member has not applied yet. Wait for those
        // changes, so that they are not sent again. A future revision is not an error: as in etcd, the watch starts
        // after that revision.
        if Revision(from) > machinery.revision() && machinery.barrier().await? < Revision(from) {
            // If the store can be restored from a backup, the revision may predate a restore: force a relist.
            if machinery.store.can_roll_back() {
                return Err(Status::expired(format!("resourceVersion {from} does not exist in the store")));
            }
        }
        (Revision(from), None)
    };
    let namespace =
        (request.kind.compiled.namespaced && !selection.namespace.is_empty()).then(|| Str::from(&selection.namespace));
    let changes = request
        .kind
        .custom_kind_with_webhook()
        .map(|_| WatchConverter::new(machinery, request, selection.take_selectors()));
    let mut watcher = machinery.hub.watch(WatchSpec {
        resource: request.kind.resource,
        namespace,
        namespaces: selection.namespaces,
        name: selection.name.as_deref().map(Str::from),
        labels: selection.labels,
        fields: selection.fields,
        changed,
        from,
        initial,
        encoding,
        first_encoding,
        bookmarks: options.allow_watch_bookmarks,
        turn: options.turn,
        owner: hash_user(&request.user.name),
        timeout_seconds: u32::try_from(timeout).unwrap_or(u32::MAX),
    });
    if let Some(changes) = changes {
        watcher.set_converter(Arc::new(changes));
    }
    let protobuf = request.accept.encoding == Encoding::Protobuf && !matches!(request.accept.form, Form::Table { .. });
    let content_type = if protobuf { "application/vnd.kubernetes.protobuf;stream=watch" } else { object::JSON };
    Ok(Response::Watch { content_type, watcher, timeout: Duration::from_secs(timeout), warnings: Vec::new() })
}

/// Parses `changedFields`. The option works only for the storage version of a built-in kind, because the watch hub
/// compares objects in their stored form.
fn changed_fields(request: &Request) -> Result<Option<ChangedFields>, Status> {
    let (text, kind) = (&request.options.changed_fields, &request.kind.compiled);
    if text.is_empty() {
        return Ok(None);
    }
    if kind.custom.is_some() || !kind.is_storage_version() {
        return Err(Status::bad_request("changedFields is supported only for the stored version of a built-in kind"));
    }
    ChangedFields::parse(text).map(Some).map_err(|why| Status::bad_request(format!("changedFields: {why}")))
}

/// The objects that a watch starts with, at least as new as its `resourceVersion` requires.
async fn list_initial_objects(
    machinery: &Machinery,
    request: &Request,
    selection: &Selection,
) -> Result<list::ListPage, Status> {
    let mut reading = request.clone();
    reading.options = Options { resource_version: request.options.resource_version.clone(), ..Options::default() };
    list::read_page(machinery, &reading, selection).await
}
