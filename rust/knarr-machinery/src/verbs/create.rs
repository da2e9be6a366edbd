//! The create verb: decodes, admits, validates and stores a new object.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::HookSteps;
use knarr_schema::admission::Operation;
use knarr_schema::behavior::AllocationChanges;
use knarr_schema::ownership::{self, Manager};
use knarr_value::Value;

use crate::encode::answer;
use crate::encode::object;
use crate::machinery::Machinery;
use crate::request::{Request, Response, Verb};
use crate::status::Status;
use crate::verbs::replica::{self, Attempt, Replica};
use crate::write::admit::HookCache;
use crate::write::allocate;
use crate::write::body;
use crate::write::commit::{CommitOutcome, ReadSet, WRITE_ATTEMPTS_MAX, invalid_object_status, keep_if_needed};
use crate::write::identity::NewIdentity;
use crate::write::meta;
use crate::write::recreate;
use crate::write::result::{WriteKind, WriteResult};

/// How many names the server tries for one generateName. After that, the client must retry (apiserver's
/// maxNameGenerationCreateAttempts).
const NAME_TRIES: usize = 8;

pub(crate) async fn create(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    let options = body::validate_write_options(Verb::Create, &request.options, false)?;
    let mut state = CreateState::new(machinery);
    match replica::try_create(machinery, request, &mut state.identity).await? {
        Attempt::Created(created) => return answer::write_response(machinery, request, created, Vec::new()).await,
        Attempt::Repeated(replica) => state.replica = Some(replica),
        Attempt::Unique => {}
    }
    let entry = &request.kind;
    let decode = || -> Result<_, Status> {
        let mut object = body::decode(machinery, entry, &request.body, &request.content_type, options.validation)?;
        entry.compiled.apply_defaults(&mut object.value);
        Ok((object.value, object.warnings))
    };
    let (mut value, mut warnings) = decode()?;
    machinery.audit_object(entry, &value);
    let mut revision = meta::text(&value, "resourceVersion").parse::<u64>().unwrap_or(0);
    if recreate::keeps_status(request) {
        machinery.authorize_kept_status(request, meta::name(&value))?;
        // Ignore the resourceVersion. The client sends it as a guard against servers that do not know `keepStatus`.
        // Such a server then rejects the create instead of dropping the status.
        revision = 0;
    }
    warnings.extend(clean_metadata(request, &mut value)?);
    let manager = Manager::new(request.options.manager(), "", entry.api_version.clone());
    let now = state.identity.created;
    let is_recreation = !request.options.recreates.is_empty();
    let own = |value: Value| {
        if is_recreation {
            return recreate::keep_managers(entry, value, &manager, now);
        }
        entry.with_schema(|schema| ownership::update(schema, None, value, &manager, now))
    };
    let has_webhook = !is_recreation && entry.custom_kind_with_webhook().is_some();
    let mut value =
        if has_webhook { machinery.update_managed_fields(entry, None, value, &manager).await } else { own(value) };
    if revision != 0 {
        meta::set(&mut value, "resourceVersion", revision.to_string().as_str());
    }
    // Retries are rare, so a retry decodes the body again instead of using a copy. Keep a copy only if rebuilding the
    // object could call a webhook. `rebuild` need not restore the resourceVersion, because a create with a
    // resourceVersion never reaches the store, and so is never retried.
    let copy = has_webhook.then(|| value.clone());
    let rebuild = || -> Result<Value, Status> {
        if let Some(copy) = &copy {
            return Ok(copy.clone());
        }
        let (mut value, _) = decode()?;
        clean_metadata(request, &mut value)?;
        Ok(own(value))
    };
    let created = create_object(machinery, request, (value, &rebuild), state, options.dry_run, &mut warnings).await;
    let created = created.map_err(|status| status.with_warnings(&warnings))?;
    answer::write_response(machinery, request, created, warnings).await
}

/// Removes what clients may not set, and sets the namespace. Returns the warning about duplicate owners.
fn clean_metadata(request: &Request, value: &mut Value) -> Result<Option<String>, Status> {
    meta::wipe_system_fields(value);
    meta::ensure_namespace(&request.kind, &request.namespace, value)?;
    Ok(meta::dedup_owners(value))
}

/// Rebuilds the object of a create as it was before admission, for a retry.
pub(crate) type Rebuild<'a> = &'a (dyn Fn() -> Result<Value, Status> + Sync);

/// Admits, validates and stores a decoded object that already has its defaults and managedFields. Used by create, and
/// by an apply or update of a missing object.
///
/// Errors: 409 AlreadyExists, and refusals by admission, hooks and rules.
pub(crate) async fn create_object(
    machinery: &Machinery,
    request: &Request,
    (value, rebuild): (Value, Rebuild<'_>),
    mut state: CreateState,
    dry_run: bool,
    warnings: &mut Vec<String>,
) -> Result<WriteResult, Status> {
    let entry = &request.kind;
    let generates = meta::name(&value).is_empty() && !meta::text(&value, "generateName").is_empty();
    let mut stale = 0;
    let mut names = 0;
    let earlier_warnings = warnings.len();
    let given_version = meta::text(&value, "resourceVersion").to_owned();
    let mut first = Some(value);
    loop {
        warnings.truncate(earlier_warnings);
        let mut reads = ReadSet::for_request(request);
        let mut new = first.take().map_or_else(rebuild, Ok)?;
        reject_if_crd_terminating(machinery, request, &new, &mut reads)?;
        let claims = admit_and_validate(machinery, request, &mut new, &mut state, &mut reads, warnings).await?;
        let replica = state.replica.take().filter(|_| warnings.is_empty()).map(|replica| (replica, reads.clone()));
        let counted = machinery.counter_ops(request, Operation::Create, (Some(&new), None), &mut reads)?;
        // Reject a resourceVersion only after admission and validation, to match Kubernetes' order of errors. In
        // Kubernetes the storage layer rejects it, so a dry run succeeds and returns the resourceVersion.
        if !dry_run && !given_version.is_empty() {
            return Err(Status::internal_without_reason("resourceVersion should not be set on objects to be created"));
        }
        if let Some(custom) = &entry.compiled.custom {
            custom.apply_status_default(&mut new);
        }
        meta::canonicalize(&mut new);
        let name = meta::name(&new).to_owned();
        let key = entry.key(&request.namespace, &name);
        let stored = machinery.to_stored(entry, &new).await?;
        if dry_run {
            machinery.barrier().await?;
            if let Some(existing) = machinery.get_record(&key)? {
                return Err(already_exists(request, &name, &existing.value, generates));
            }
            return Ok(create_result(stored, Some(new), Revision(given_version.parse().unwrap_or(0))));
        }
        if let Some((replica, admission_reads)) = replica {
            replica.remember(machinery, request, (&new, &stored), &state.identity, admission_reads);
        }
        let extra = allocate::claim_ops(claims).and(counted);
        let mut new = keep_if_needed(request, new, &stored);
        let (stored, committed) =
            machinery.put(entry, &key, Revision(0), (new.as_mut(), stored), &reads, extra).await?;
        match committed {
            CommitOutcome::Done(revision) => return Ok(create_result(stored, new, revision)),
            CommitOutcome::Changed(existing) => {
                names += 1;
                state.identity.forget_name();
                if !generates || names == NAME_TRIES {
                    let existing = existing.map_or_default(|record| record.value.clone());
                    return Err(already_exists(request, &name, &existing, generates));
                }
            }
            CommitOutcome::TooLarge => return Err(Status::too_large_for_store()),
            CommitOutcome::Stale => {
                stale += 1;
                if stale == WRITE_ATTEMPTS_MAX {
                    return Err(Status::server_timeout(entry.name(), "create", 1));
                }
            }
        }
    }
}

/// Rejects the create if the kind's CRD is being deleted. Adds the CRD to `reads`, so that the transaction fails if the
/// CRD changes.
fn reject_if_crd_terminating(
    machinery: &Machinery,
    request: &Request,
    new: &Value,
    reads: &mut ReadSet,
) -> Result<(), Status> {
    let Some(by) = &request.kind.compiled.defined_by else { return Ok(()) };
    let registry = machinery.registry();
    let entry = registry.find_storage_version(&by.group, &by.plural).ok_or_else(Status::no_such_path)?;
    let key = entry.key("", &by.name);
    let record = machinery.get_record(&key)?.ok_or_else(Status::no_such_path)?;
    if object::decode_header(&record.value)?.is_deleting() {
        let why = "create not allowed while custom resource definition is terminating";
        return Err(Status::forbidden(request.kind.name(), meta::name(new), why));
    }
    reads.keys.push((key, record.mod_revision));
    Ok(())
}

fn create_result(stored: Bytes, value: Option<Value>, revision: Revision) -> WriteResult {
    WriteResult { kind: WriteKind::Create, stored, value, revision }
}

fn already_exists(request: &Request, name: &str, existing: &[u8], generated: bool) -> Status {
    let mut status = if generated {
        Status::generate_name_conflict(request.kind.name(), name)
    } else {
        Status::already_exists(request.kind.name(), name)
    };
    if object::decode_header(existing).is_ok_and(|stored| stored.is_deleting()) {
        status.message = format!("object is being deleted: {}", status.message);
    }
    status
}

/// The state that stays the same when a create is retried, so that hooks are not called again.
pub(crate) struct CreateState {
    identity: NewIdentity,
    hooks: HookCache,
    /// Set if the result should become a template for the fast path.
    replica: Option<Box<Replica>>,
}

impl CreateState {
    pub fn new(machinery: &Machinery) -> Self {
        Self { identity: NewIdentity::draw(machinery), hooks: HookCache::default(), replica: None }
    }
}

/// Runs admission, preparation and validation on a new object. Returns the values allocated for it.
async fn admit_and_validate(
    machinery: &Machinery,
    request: &Request,
    value: &mut Value,
    state: &mut CreateState,
    reads: &mut ReadSet,
    warnings: &mut Vec<String>,
) -> Result<AllocationChanges, Status> {
    let compiled = &request.kind.compiled;
    machinery.admit(request, Operation::Create, value, None, &state.identity.suffix, reads)?;
    let step = HookSteps::MUTATE;
    let mut errors = machinery.call_hook(request, step, Verb::Create, value, None, &mut state.hooks).await?;
    machinery.run_mutating_webhooks(request, value, None, &state.identity.suffix, reads, warnings).await?;
    warnings.extend(meta::dedup_owners(value));
    meta::fill_system_fields(value, &state.identity.uid, state.identity.created);
    if meta::name(value).is_empty() {
        let prefix = meta::text(value, "generateName").to_owned();
        if !prefix.is_empty() {
            meta::set(value, "name", state.identity.generated_name(machinery, &prefix));
        }
    }
    recreate::prepare(request, value);
    errors.extend(compiled.gates.enforce(machinery.store.standing().level, value, None));
    let step = HookSteps::PREPARE_CREATE;
    errors.extend(machinery.call_hook(request, step, Verb::Create, value, None, &mut state.hooks).await?);
    let claims = allocate::allocate(machinery, request, value, None)?;
    errors.extend(compiled.validate_create(value));
    if errors.is_empty() {
        let step = HookSteps::VALIDATE_CREATE;
        errors = machinery.call_hook(request, step, Verb::Create, value, None, &mut state.hooks).await?;
    }
    if !errors.is_empty() {
        return Err(invalid_object_status(&request.kind, meta::name(value), &errors));
    }
    machinery.check_escalation(request, value, None)?;
    warnings.extend(compiled.warnings(value, None));
    machinery.validate_admission(request, Operation::Create, value, None, reads)?;
    machinery.run_validating_webhooks(request, Some(value), None, warnings).await?;
    if recreate::keeps_status(request) {
        Box::pin(machinery.admit_kept_status(request, value, warnings)).await?;
    }
    warnings.extend(machinery.admission_warnings(request, Operation::Create, value, None, reads)?);
    Ok(claims)
}
