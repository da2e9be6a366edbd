//! Deletes an object that cannot be decrypted or decoded. Finalizers and admission need the object, so they are skipped.

use knarr_admission::AuthorizationAttributes;
use knarr_base::limits::TXN_OPS_MAX;
use knarr_store::{KeySpace, Op};

use crate::encode::object;
use crate::machinery::Machinery;
use crate::request::Request;
use crate::status::Status;
use crate::write::allocate::allocation_key;
use crate::write::commit::{CommitOutcome, ExtraOps, ReadSet};

/// The permission that is needed in addition to `delete`.
const VERB: &str = "unsafe-delete-ignore-read-errors";

/// Deletes an unreadable object. Errors: 403 without the permission, 404 if the object is missing, and 409 if it is
/// readable.
pub(crate) async fn delete(machinery: &Machinery, request: &Request, dry_run: bool) -> Result<(), Status> {
    machinery.annotate(vec![("apiserver.k8s.io/unsafe-delete-ignore-read-error".to_owned(), String::new())]);
    authorize(machinery, request)?;
    machinery.barrier().await?;
    let (entry, name) = (&request.kind, request.name.as_str());
    let key = entry.key(&request.namespace, name);
    // Read the revision from the raw record before trying to decrypt it, so that the commit fails if the object is
    // replaced meanwhile.
    let raw = machinery.store.machine().get(KeySpace::Cluster, &key, None).map_err(Status::internal)?;
    let revision = raw.ok_or_else(|| Status::not_found(entry.name(), name))?.mod_revision;
    if let Ok(Some(record)) = machinery.get_record(&key)
        && object::decode_for_metadata(entry, &record.value, revision).is_ok()
    {
        let why = format!(
            "StorageError: invalid object, Code: 4, Key: /registry/{}/{}, ResourceVersion: 0, AdditionalErrorMsg: \
             unsafe deletion is not allowed because the object is decodable from storage",
            entry.compiled.plural,
            entry.relative_key(&key).trim_start_matches('/')
        );
        return Err(Status::conflict(entry.name(), name, why));
    }
    if dry_run {
        return Ok(());
    }
    let extra = reset_counters(machinery, &request.namespace);
    match machinery.commit(&key, revision, None, &ReadSet::for_request(request), extra).await? {
        CommitOutcome::Done(_) => Ok(()),
        _ => Err(Status::stale_version_conflict(entry.name(), name)),
    }
}

fn authorize(machinery: &Machinery, request: &Request) -> Result<(), Status> {
    let resource = request.kind.name();
    let access = AuthorizationAttributes {
        verb: VERB,
        group: resource.group,
        resource: resource.plural,
        namespace: &request.namespace,
        name: &request.name,
        ..AuthorizationAttributes::default()
    };
    let verdict = machinery.authorize(&request.user, &access);
    if verdict.allowed {
        return Ok(());
    }
    Err(Status::forbidden(
        resource,
        &request.name,
        format!("not permitted to do \"{VERB}\", reason: {}", verdict.reason),
    ))
}

/// Deletes the namespace's quota counters, so that they are recomputed. The usage of an unreadable object is unknown,
/// so it cannot be subtracted.
fn reset_counters(machinery: &Machinery, namespace: &str) -> ExtraOps {
    let mut counters = Vec::new();
    for entry in machinery.registry().iter().filter(|_| !namespace.is_empty()) {
        let kind = &entry.compiled;
        let Some(behavior) = kind.behavior().filter(|behavior| behavior.reports_counters()) else { continue };
        for reporter in machinery.read_all(&kind.group, &kind.plural, namespace).unwrap_or_default() {
            counters.extend(behavior.counters(&reporter));
        }
    }
    let ops = counters.iter().take(TXN_OPS_MAX / 2).map(|name| Op::Delete { from: allocation_key(name), to: None });
    ExtraOps { compare: Vec::new(), ops: ops.collect() }
}
