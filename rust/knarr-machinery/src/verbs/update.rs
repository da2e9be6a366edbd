//! The update verb, and the code that patch and apply share with it. This code computes the new state from the stored
//! object. It writes the new state only if the stored object has not changed meanwhile.

use std::sync::Arc;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::admission::Operation;
use knarr_schema::ownership::{self, Manager};
use knarr_schema::{FieldError, HookSteps, Subresource};
use knarr_store::Record;
use knarr_value::{Value, stored};

use crate::encode::answer;
use crate::machinery::Machinery;
use crate::request::{Request, Response, Verb};
use crate::status::{Cause, Status};
use crate::verbs::{create, renew};
use crate::write::admit::HookCache;
use crate::write::allocate;
use crate::write::body::{self, WriteOptions};
use crate::write::commit::{self, CommitOutcome, ReadSet, WRITE_ATTEMPTS_MAX, invalid_object_status};
use crate::write::meta;
use crate::write::patch::Patch;
use crate::write::result::{WriteKind, WriteResult};

/// The new state of an object, as a function of the stored one.
pub(crate) type UpdateFn = Box<dyn Fn(&Value) -> Result<Value, Status> + Send + Sync>;

/// Where the new state comes from.
pub(crate) enum UpdateSource {
    /// The body of an update, decoded and with defaults.
    Body(Value),
    Patch(Patch),
    /// A function that computes the new object and its managedFields, or fails. Used for the scale subresource.
    Applied(UpdateFn),
}

pub(crate) async fn update(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    if let Some(renewed) = renew::try_fast_renewal(machinery, request).await? {
        return Ok(renewed);
    }
    let options = body::validate_write_options(Verb::Update, &request.options, false)?;
    let entry = &request.kind;
    let object = body::decode(machinery, entry, &request.body, &request.content_type, options.validation)?;
    let mut value = object.value;
    entry.compiled.apply_defaults(&mut value);
    machinery.audit_object(entry, &value);
    meta::ensure_namespace(entry, &request.namespace, &mut value)?;
    meta::check_name(&value, &request.name)?;
    let mut warnings = object.warnings;
    warnings.extend(meta::dedup_owners(&mut value));
    let written = write(machinery, request, &UpdateSource::Body(value), options, &mut warnings).await?;
    renew::cache_template(machinery, request, &written, &warnings);
    answer::write_response(machinery, request, written, warnings).await
}

/// Writes the new state, and retries if the stored object changes meanwhile. If the client specified a resourceVersion,
/// it gets a conflict instead.
pub(crate) async fn write(
    machinery: &Machinery,
    request: &Request,
    source: &UpdateSource,
    options: WriteOptions,
    warnings: &mut Vec<String>,
) -> Result<WriteResult, Status> {
    let written = write_with_retries(machinery, request, source, options, warnings).await;
    written.map_err(|status| status.with_warnings(warnings))
}

async fn write_with_retries(
    machinery: &Machinery,
    request: &Request,
    source: &UpdateSource,
    options: WriteOptions,
    warnings: &mut Vec<String>,
) -> Result<WriteResult, Status> {
    let entry = &request.kind;
    let key = entry.key(&request.namespace, &request.name);
    let earlier_warnings = warnings.len();
    let mut hooks = HookCache::default();
    let mut current = machinery.get_record(&key)?;
    for _ in 0..WRITE_ATTEMPTS_MAX {
        warnings.truncate(earlier_warnings);
        let Some(record) = current else {
            match create_missing(machinery, request, source, options, warnings).await {
                // Another request has created the object meanwhile, so update it.
                Err(status) if status.reason == "AlreadyExists" && !options.dry_run => {
                    current = machinery.get_record(&key)?;
                    continue;
                }
                result => return result,
            }
        };
        match try_update(machinery, request, source, options, &record, (&mut hooks, warnings)).await? {
            AttemptOutcome::Written(written) => return Ok(written),
            AttemptOutcome::Unwritten(written) => match machinery.newer_record(&key, &record).await? {
                None => return Ok(written),
                Some(now) => current = now,
            },
            AttemptOutcome::Changed(now) => current = now,
            AttemptOutcome::Stale => current = machinery.get_record(&key)?,
        }
    }
    Err(Status::stale_version_conflict(entry.name(), &request.name))
}

async fn create_missing(
    machinery: &Machinery,
    request: &Request,
    source: &UpdateSource,
    options: WriteOptions,
    warnings: &mut Vec<String>,
) -> Result<WriteResult, Status> {
    let entry = &request.kind;
    let missing = || Status::not_found(entry.name(), &request.name);
    if !request.subresource.is_empty() {
        return Err(missing());
    }
    let mut value = match source {
        UpdateSource::Body(value) if entry.compiled.create_on_update => {
            let uid = meta::text(value, "uid");
            if !uid.is_empty() {
                return Err(uid_mismatch(request, uid, ""));
            }
            let mut value = value.clone();
            meta::wipe_system_fields(&mut value);
            let manager = Manager::new(request.options.manager(), "", entry.api_version.clone());
            machinery.update_managed_fields(entry, None, value, &manager).await
        }
        UpdateSource::Patch(patch) if patch.is_apply() => {
            let mut value = patch.apply_and_decode(machinery, request, &Value::default(), options, warnings).await?;
            meta::ensure_namespace(entry, &request.namespace, &mut value)?;
            meta::check_name(&value, &request.name)?;
            let uid = meta::text(&value, "uid");
            if !uid.is_empty() {
                return Err(Status::conflict(
                    entry.name(),
                    &request.name,
                    format_args!(
                        "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
                    ),
                ));
            }
            value
        }
        _ => return Err(missing()),
    };
    machinery.guard.get().map_or(Ok(()), |guard| guard.may_create(request))?;
    meta::remove(&mut value, "resourceVersion");
    let rebuild: create::Rebuild<'_> = &|| Ok(value.clone());
    let state = create::CreateState::new(machinery);
    create::create_object(machinery, request, (value.clone(), rebuild), state, options.dry_run, warnings).await
}

enum AttemptOutcome {
    Written(WriteResult),
    /// Nothing had to be written, or it was a dry run.
    Unwritten(WriteResult),
    Changed(Option<Arc<Record>>),
    Stale,
}

impl AttemptOutcome {
    fn from_commit(committed: CommitOutcome, result: impl FnOnce(Revision) -> WriteResult) -> Result<Self, Status> {
        match committed {
            CommitOutcome::Done(revision) => Ok(Self::Written(result(revision))),
            CommitOutcome::Changed(now) => Ok(Self::Changed(now)),
            CommitOutcome::Stale => Ok(Self::Stale),
            CommitOutcome::TooLarge => Err(Status::too_large_for_store()),
        }
    }
}

async fn try_update(
    machinery: &Machinery,
    request: &Request,
    source: &UpdateSource,
    options: WriteOptions,
    record: &Record,
    (hooks, warnings): (&mut HookCache, &mut Vec<String>),
) -> Result<AttemptOutcome, Status> {
    let entry = &request.kind;
    let compiled = &entry.compiled;
    let old = machinery.decode_record(entry, record).await?;
    let (mut new, has_managed_fields) = match source {
        UpdateSource::Body(value) => (value.clone(), false),
        UpdateSource::Patch(patch) if patch.is_apply() => {
            (patch.apply_and_decode(machinery, request, &old, options, warnings).await?, true)
        }
        UpdateSource::Patch(patch) => (patch.patch_and_decode(machinery, request, &old, options, warnings)?, false),
        UpdateSource::Applied(change) => (change(&old)?, true),
    };
    if matches!(source, UpdateSource::Patch(_)) {
        meta::ensure_namespace(entry, &request.namespace, &mut new)?;
        meta::check_name(&new, &request.name)?;
        warnings.extend(meta::dedup_owners(&mut new));
    }
    check_uid_and_version(request, source, &mut new, &old, record)?;
    keep_system_fields(request, &mut new, &old)?;
    if !has_managed_fields {
        let manager = Manager::new(request.options.manager(), request.subresource.clone(), entry.api_version.clone());
        new = machinery.update_managed_fields(entry, Some(&old), new, &manager).await;
    }
    let mut reads = ReadSet::for_request(request);
    let suffix = meta::generated_name(machinery, "");
    machinery.admit(request, Operation::Update, &mut new, Some(&old), &suffix, &mut reads)?;
    let (step, verb) = (HookSteps::MUTATE, Verb::Update);
    let mut errors = machinery.call_hook(request, step, verb, &mut new, Some(&old), hooks).await?;
    machinery.run_mutating_webhooks(request, &mut new, Some(&old), &suffix, &mut reads, warnings).await?;
    warnings.extend(meta::dedup_owners(&mut new));
    let subresource = Subresource::from_name(&request.subresource);
    // Enforce the feature gates first, so that a field which they drop does not raise the generation.
    errors.extend(compiled.gates.enforce(machinery.store.standing().level, &mut new, Some(&old)));
    compiled.prepare_update(&mut new, &old, subresource.clone());
    let step = HookSteps::PREPARE_UPDATE;
    errors.extend(machinery.call_hook(request, step, verb, &mut new, Some(&old), hooks).await?);
    let claims = allocate::allocate(machinery, request, &mut new, Some(&old))?;
    ownership::keep_timestamps_if_unchanged(&old, &mut new);
    errors.extend(compiled.validate_update(&new, &old, subresource.clone()));
    if errors.is_empty() {
        let step = HookSteps::VALIDATE_UPDATE;
        errors = machinery.call_hook(request, step, verb, &mut new, Some(&old), hooks).await?;
    }
    if !errors.is_empty() {
        return Err(invalid_object_status(entry, &request.name, &errors));
    }
    machinery.check_escalation(request, &new, Some(&old))?;
    if subresource == Subresource::None {
        warnings.extend(compiled.warnings(&new, Some(&old)));
    }
    machinery.validate_admission(request, Operation::Update, &new, Some(&old), &mut reads)?;
    machinery.run_validating_webhooks(request, Some(&new), Some(&old), warnings).await?;
    warnings.extend(machinery.admission_warnings(request, Operation::Update, &new, Some(&old), &reads)?);
    meta::canonicalize(&mut new);
    let key = entry.key(&request.namespace, &request.name);
    if commit::completes_deletion(entry, &new, &old) {
        // The update deletes the object from the store. The response still shows the updated object, with the
        // previous revision.
        let stored = machinery.to_stored(entry, &new).await?;
        let released = allocate::release_ops(machinery, request, &old);
        let counted = machinery.counter_ops(request, Operation::Delete, (None, Some(&old)), &mut reads)?;
        let written = update_result(stored, Some(new), record.mod_revision);
        if options.dry_run {
            return Ok(AttemptOutcome::Unwritten(written));
        }
        let committed = machinery.commit(&key, record.mod_revision, None, &reads, released.and(counted)).await?;
        return AttemptOutcome::from_commit(committed, |_| written);
    }
    let stored = machinery.to_stored(entry, &new).await?;
    if stored::has_same_content(&record.value, &stored) {
        return Ok(AttemptOutcome::Unwritten(WriteResult::unchanged(record)));
    }
    let counted = machinery.counter_ops(request, Operation::Update, (Some(&new), Some(&old)), &mut reads)?;
    if options.dry_run {
        return Ok(AttemptOutcome::Unwritten(update_result(stored, Some(new), record.mod_revision)));
    }
    let extra = allocate::claim_ops(claims).and(counted);
    drop(old);
    let mut new = commit::keep_if_needed(request, new, &stored);
    let (stored, committed) =
        machinery.put(entry, &key, record.mod_revision, (new.as_mut(), stored), &reads, extra).await?;
    AttemptOutcome::from_commit(committed, |revision| update_result(stored, new, revision))
}

fn update_result(stored: Bytes, value: Option<Value>, revision: Revision) -> WriteResult {
    WriteResult { kind: WriteKind::Update, stored, value, revision }
}

/// Checks that the new object's uid and resourceVersion, if set, match the stored object.
fn check_uid_and_version(
    request: &Request,
    source: &UpdateSource,
    new: &mut Value,
    old: &Value,
    record: &Record,
) -> Result<(), Status> {
    let entry = &request.kind;
    let uid = meta::text(new, "uid");
    let stored_uid = meta::text(old, "uid");
    if !uid.is_empty() && uid != stored_uid {
        // A different uid is a failed precondition in an update, but a change of an immutable field in a patch.
        if matches!(source, UpdateSource::Patch(_)) {
            let error = FieldError::invalid("metadata.uid", uid, "field is immutable");
            return Err(invalid_object_status(entry, &request.name, &[error]));
        }
        return Err(uid_mismatch(request, uid, stored_uid));
    }
    let given = meta::text(new, "resourceVersion");
    let revision: u64 = if given.is_empty() {
        0
    } else {
        given.parse().map_err(|_| {
            let quoted = knarr_schema::error::quote(given);
            Status::internal_without_reason(format!("strconv.ParseUint: parsing {quoted}: invalid syntax"))
        })?
    };
    if revision == 0 {
        if !entry.compiled.unconditional_update {
            let name = entry.name();
            let cause =
                Cause::invalid_value("metadata.resourceVersion", "Invalid value: 0: must be specified for an update");
            return Err(Status::invalid(name.group, name.plural, &request.name, vec![cause]));
        }
    } else if revision != record.mod_revision.0 {
        return Err(Status::stale_version_conflict(entry.name(), &request.name));
    }
    meta::set(new, "resourceVersion", record.mod_revision.0.to_string());
    Ok(())
}

fn uid_mismatch(request: &Request, given: &str, stored: &str) -> Status {
    let compiled = &request.kind.compiled;
    let namespace = if request.namespace.is_empty() { String::new() } else { format!("{}/", request.namespace) };
    Status::conflict(
        request.kind.name(),
        &request.name,
        format_args!(
            "StorageError: invalid object, Code: 4, Key: /registry/{}/{namespace}{}, ResourceVersion: 0, \
             AdditionalErrorMsg: Precondition failed: UID in precondition: {given}, UID in object meta: {stored}",
            compiled.plural, request.name
        ),
    )
}

/// Copies the fields that an update cannot change from `old`: uid, creation time, generation (which `prepare` bumps
/// later) and the deletion fields. Errors: 422 if a deletion field is given with a different value.
fn keep_system_fields(request: &Request, new: &mut Value, old: &Value) -> Result<(), Status> {
    for field in ["uid", "creationTimestamp", "generation"] {
        match old.path(&["metadata", field]) {
            Some(value) => meta::set(new, field, value.clone()),
            None => meta::remove(new, field),
        }
    }
    let mut errors = Vec::new();
    for field in ["deletionTimestamp", "deletionGracePeriodSeconds"] {
        let known = old.path(&["metadata", field]);
        match new.path(&["metadata", field]).filter(|given| !given.is_null()) {
            Some(given) if Some(given) != known => {
                errors.push(FieldError::invalid(format!("metadata.{field}"), given.clone(), "field is immutable"));
            }
            Some(_) => {}
            None => match known {
                Some(value) => meta::set(new, field, value.clone()),
                None => meta::remove(new, field),
            },
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(invalid_object_status(&request.kind, &request.name, &errors)) }
}
