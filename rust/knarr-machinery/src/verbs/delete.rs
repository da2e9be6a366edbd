//! delete and deletecollection. Objects are deleted at once, gracefully (pods), after their finalizers have finished,
//! or in phases (namespaces).
//!
//! ```text
//!   delete ---> refused (precondition, options)
//!     |-------> removed at once: nothing holds it                      -> Status Success, or the object for some kinds
//!     |-------> deletionTimestamp, finalizers for the garbage collector -> the changed object
//!     '-------> already being deleted, and nothing new was requested   -> the unchanged object
//! ```

use knarr_base::WallTime;
use knarr_schema::FieldError;
use knarr_schema::admission::Operation;
use knarr_schema::behavior::{DeleteAction, Deletion};
use knarr_schema::doc::DependentsPolicy;
use knarr_schema::metadata::{FOREGROUND, ORPHAN};
use knarr_store::Record;
use knarr_value::Value;

use crate::encode::answer;
use crate::encode::object;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{IGNORE_READ_ERROR, Options, Preconditions, Request, Response, Verb};
use crate::status::{Resource, Status};
use crate::verbs::list::{self, Selection};
use crate::verbs::unsafe_delete;
use crate::write::allocate;
use crate::write::body;
use crate::write::commit::{CommitOutcome, ExtraOps, ReadSet, WRITE_ATTEMPTS_MAX, join_all};
use crate::write::meta;
use crate::write::result::{WriteKind, WriteResult};

/// 9999-12-31T23:59:59Z. Caps the deletionTimestamp, because grace periods are unbounded.
const CALENDAR_END: WallTime = WallTime(253_402_300_799_000_000);
/// How many objects a deletecollection deletes concurrently.
const CONCURRENT_DELETES: usize = 64;

/// Validated DeleteOptions.
#[derive(Clone, Debug, Default)]
struct DeleteOptions {
    dry_run: bool,
    grace_period_seconds: Option<i64>,
    preconditions: Preconditions,
    orphan_dependents: Option<bool>,
    propagation_policy: Option<String>,
    ignore_read_error: bool,
}

impl DeleteOptions {
    /// Copies these options into the request's options, where webhooks see them.
    fn copy_into(&self, target: &mut Options) {
        target.dry_run = if self.dry_run { vec!["All".into()] } else { Vec::new() };
        target.grace_period_seconds = self.grace_period_seconds;
        target.orphan_dependents = self.orphan_dependents;
        target.propagation_policy = self.propagation_policy.as_deref().map(Into::into);
        let given = self.preconditions != Preconditions::default();
        target.preconditions = given.then(|| self.preconditions.clone());
    }

    fn to_deletion(&self, now: WallTime) -> Deletion<'_> {
        let (orphan_dependents, propagation_policy) = (self.orphan_dependents, self.propagation_policy.as_deref());
        Deletion { orphan_dependents, propagation_policy, now }
    }
}

pub(crate) async fn delete(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    let options = parse_delete_options(machinery, request)?;
    let mut warnings = Vec::new();
    let entry = &request.kind;
    if options.ignore_read_error {
        unsafe_delete::delete(machinery, request, options.dry_run).await?;
        let status = Status::deleted(entry.name(), &request.name, "");
        return Ok(answer::status_response(&status, request.accept, request.options.pretty, warnings));
    }
    let written = delete_object(machinery, request, &request.namespace, &request.name, &options, &mut warnings).await?;
    let stored = machinery.to_request_version(request, written.stored).await?;
    warnings.extend(deletion_warnings(request, &options));
    let removed = written.kind == WriteKind::Remove;
    if !removed || entry.compiled.returns_deleted {
        // Return 202 if the client set `orphanDependents=false` and the deletion is still in progress.
        let code = if !removed && options.orphan_dependents == Some(false) { 202 } else { 200 };
        return answer::object_response(machinery, request, code, &stored, written.revision, warnings);
    }
    let value = object::decode_for_metadata(entry, &stored, written.revision)?;
    let status = Status::deleted(entry.name(), &request.name, meta::text(&value, "uid"));
    Ok(answer::status_response(&status, request.accept, request.options.pretty, warnings))
}

/// The kind's warning for a deletion without a propagation policy.
fn deletion_warnings(request: &Request, options: &DeleteOptions) -> Vec<String> {
    let warning = &request.kind.compiled.delete_warning;
    let open = options.orphan_dependents.is_none() && options.propagation_policy.is_none();
    if open && !warning.is_empty() { vec![warning.clone()] } else { Vec::new() }
}

/// Reads DeleteOptions from the body if there is one, else from the query.
fn parse_delete_options(machinery: &Machinery, request: &Request) -> Result<DeleteOptions, Status> {
    let query = &request.options;
    let mut dry_run = query.dry_run.clone();
    let mut options = DeleteOptions {
        dry_run: false,
        grace_period_seconds: query.grace_period_seconds,
        preconditions: query.preconditions.clone().unwrap_or_default(),
        orphan_dependents: query.orphan_dependents,
        propagation_policy: query.propagation_policy.as_ref().map(ToString::to_string),
        ignore_read_error: query.ignore_read_error,
    };
    if !request.body.is_empty() {
        const TYPE: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
        let body = body::decode_typed(machinery, TYPE, "DeleteOptions", &request.body, &request.content_type)?;
        let api_version = "meta.k8s.io/__internal"; // as in kube-apiserver's audit events
        machinery.audit_body(crate::RequestBody::Object { api_version, kind: "DeleteOptions", object: &body });
        let text = |path: &[&str]| body.path(path).and_then(Value::as_str).map(Into::into);
        let given = |field: &str| body.get(field).filter(|value| !value.is_null());
        // If there is a body, the query is ignored, except for a dry run.
        options.grace_period_seconds = given("gracePeriodSeconds").and_then(Value::as_i64);
        options.orphan_dependents = given("orphanDependents").and_then(Value::as_bool);
        options.propagation_policy = given("propagationPolicy").and_then(Value::as_str).map(str::to_owned);
        options.ignore_read_error = given(IGNORE_READ_ERROR).and_then(Value::as_bool) == Some(true);
        options.preconditions = Preconditions {
            uid: text(&["preconditions", "uid"]),
            resource_version: text(&["preconditions", "resourceVersion"]),
        };
        if let Some(given) = given("dryRun").and_then(Value::as_list) {
            dry_run.extend(given.iter().filter_map(Value::as_str).map(Into::into));
        }
    }
    let mut errors = Vec::new();
    if let Some(policy) = &options.propagation_policy {
        if options.orphan_dependents.is_some() {
            let detail = "orphanDependents and deletionPropagation cannot be both set";
            errors.push(FieldError::invalid("propagationPolicy", policy.as_str(), detail));
        }
        if !matches!(policy.as_str(), "Foreground" | "Background" | "Orphan") {
            let supported = ["Foreground", "Background", "Orphan", "nil"];
            errors.push(FieldError::not_supported("propagationPolicy", policy.as_str(), &supported));
        }
    }
    if options.ignore_read_error {
        errors.extend(unsafe_deletion_errors(request.verb, &options));
    }
    if !errors.is_empty() {
        return Err(Status::invalid("meta.k8s.io", "DeleteOptions", "", body::to_causes(&errors)));
    }
    let checked = body::validate_write_options(Verb::Delete, &Options { dry_run, ..Options::default() }, false)?;
    options.dry_run = checked.dry_run;
    Ok(options)
}

/// Checks an unsafe deletion: it must name a single object, and set no option that depends on the object's content.
fn unsafe_deletion_errors(verb: Verb, options: &DeleteOptions) -> Vec<FieldError> {
    let others = [
        ("propagationPolicy", options.propagation_policy.is_some()),
        ("orphanDependents", options.orphan_dependents.is_some()),
        ("gracePeriodSeconds", options.grace_period_seconds.is_some()),
        ("preconditions", options.preconditions != Preconditions::default()),
    ];
    let given = others.into_iter().filter(|(_, is_set)| *is_set);
    let mut details: Vec<String> = given.map(|(name, _)| format!("cannot be set together with .{name}")).collect();
    if details.is_empty() && verb == Verb::DeleteCollection {
        details.push("is not allowed with DELETECOLLECTION, try again after removing the option".to_owned());
    }
    details.into_iter().map(|detail| FieldError::invalid(IGNORE_READ_ERROR, true, detail)).collect()
}

async fn delete_object(
    machinery: &Machinery,
    request: &Request,
    namespace: &str,
    name: &str,
    options: &DeleteOptions,
    warnings: &mut Vec<String>,
) -> Result<WriteResult, Status> {
    let entry = &request.kind;
    let key = entry.key(namespace, name);
    let mut current = machinery.get_record(&key)?;
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let record = current.ok_or_else(|| Status::not_found(entry.name(), name))?;
        let old = machinery.decode_record(entry, &record).await?;
        check_preconditions(request, name, &old, &record, options)?;
        let mut reads = ReadSet::for_request(request);
        // Give admission a throwaway copy: it may reject a deletion, but not change the object.
        let mut scratch = old.clone();
        let mut asked = request.clone();
        asked.name = name.into();
        asked.namespace = namespace.into();
        options.copy_into(&mut asked.options);
        machinery.admit(&asked, Operation::Delete, &mut scratch, Some(&old), "", &mut reads)?;
        machinery.validate_admission(&asked, Operation::Delete, &old, Some(&old), &mut reads)?;
        machinery.run_validating_webhooks(&asked, None, Some(&old), warnings).await?;
        let mut written = WriteResult::unchanged(&record);
        let action = plan_deletion(request, &old, options, machinery.clock.wall());
        let write = match action {
            DeleteAction::Leave => None,
            DeleteAction::Remove => {
                written.kind = WriteKind::Remove;
                let counted = machinery.counter_ops(&asked, Operation::Delete, (None, Some(&old)), &mut reads)?;
                Some((None, allocate::release_ops(machinery, request, &old).and(counted)))
            }
            DeleteAction::Mark(mut new) => {
                meta::canonicalize(&mut new);
                let marked = machinery.to_stored(entry, &new).await?;
                let write = (marked != written.stored).then(|| (Some(marked.clone()), ExtraOps::default()));
                written.stored = marked;
                write
            }
        };
        let Some((value, extra)) = write.filter(|_| !options.dry_run) else {
            match machinery.newer_record(&key, &record).await? {
                None => return Ok(written),
                Some(now) => current = now,
            }
            continue;
        };
        current = match machinery.commit(&key, record.mod_revision, value, &reads, extra).await? {
            // The response has the revision at which the object was marked or removed.
            CommitOutcome::Done(revision) => return Ok(WriteResult { revision, ..written }),
            CommitOutcome::Changed(now) => now,
            CommitOutcome::Stale => machinery.get_record(&key)?,
            CommitOutcome::TooLarge => return Err(Status::too_large_for_store()),
        };
    }
    Err(Status::stale_version_conflict(entry.name(), name))
}

fn check_preconditions(
    request: &Request,
    name: &str,
    old: &Value,
    record: &Record,
    options: &DeleteOptions,
) -> Result<(), Status> {
    let compiled = &request.kind.compiled;
    // Kubernetes has two messages for a failed precondition. Kinds with their own deletion logic use `own`. All other
    // kinds use `other`, and their error names the kind instead of the resource.
    let refused = |own: String, other: String| {
        let deletion = options.to_deletion(WallTime(0));
        if compiled.behavior().is_some_and(|behavior| behavior.delete(old, &deletion).is_some()) {
            return Status::conflict(request.kind.name(), name, format_args!("Precondition failed: {own}"));
        }
        Status::conflict(Resource { group: &compiled.group, plural: &compiled.kind }, name, other)
    };
    let uid = meta::text(old, "uid");
    if let Some(wanted) = options.preconditions.uid.as_deref().filter(|wanted| *wanted != uid) {
        return Err(refused(
            format!("UID in precondition: {wanted}, UID in object meta: {uid}"),
            format!(
                "the UID in the precondition ({wanted}) does not match the UID in record ({uid}). The object might have \
                 been deleted and then recreated"
            ),
        ));
    }
    let revision = record.mod_revision.to_string();
    if let Some(wanted) = options.preconditions.resource_version.as_deref().filter(|wanted| *wanted != revision) {
        return Err(refused(
            format!("ResourceVersion in precondition: {wanted}, ResourceVersion in object meta: {revision}"),
            format!(
                "the ResourceVersion in the precondition ({wanted}) does not match the ResourceVersion in record \
                 ({revision}). The object might have been modified"
            ),
        ));
    }
    Ok(())
}

fn plan_deletion(request: &Request, old: &Value, options: &DeleteOptions, now: WallTime) -> DeleteAction {
    let entry = &request.kind;
    let behavior = entry.compiled.behavior();
    if let Some(action) = behavior.and_then(|behavior| behavior.delete(old, &options.to_deletion(now))) {
        return action;
    }
    let mut new = old.clone();
    let mut graceful = None;
    let asked = options.grace_period_seconds.map(|seconds| if seconds < 0 { 1 } else { seconds });
    if let Some(granted) = behavior.and_then(|behavior| behavior.grace_seconds(old, asked)) {
        match compute_grace_period(old, asked, granted, now) {
            Grace::Pending => return DeleteAction::Leave,
            Grace::None => {}
            Grace::Period { seconds, until } => {
                meta::set(&mut new, "deletionTimestamp", meta::timestamp(until));
                meta::set(&mut new, "deletionGracePeriodSeconds", seconds);
                let generation = meta::generation(old);
                if !meta::is_deleting(old) && generation > 0 {
                    meta::set(&mut new, "generation", generation + 1);
                }
                graceful = Some(seconds);
            }
        }
    }
    let finalizers = gc_finalizers(entry, old, options);
    if let Some(finalizers) = &finalizers {
        meta::set_finalizers(&mut new, finalizers);
    }
    let held = meta::has_finalizers(&new);
    if graceful.is_some_and(|seconds| seconds > 0) || (graceful.is_some() && held) {
        return DeleteAction::Mark(new);
    }
    if !held {
        return DeleteAction::Remove;
    }
    if meta::is_deleting(old) && finalizers.is_none() && meta::grace_period(old) == Some(0) {
        return DeleteAction::Leave;
    }
    let generation = meta::generation(&new);
    if !meta::is_deleting(old) && generation > 0 {
        meta::set(&mut new, "generation", generation + 1);
    }
    if !meta::is_deleting(old) || meta::text(old, "deletionTimestamp") > meta::timestamp(now).as_str() {
        meta::set(&mut new, "deletionTimestamp", meta::timestamp(now));
    }
    meta::set(&mut new, "deletionGracePeriodSeconds", 0);
    DeleteAction::Mark(new)
}

enum Grace {
    /// The object is already being deleted, and has no grace period.
    None,
    /// The object is already being deleted, and no shorter grace period was requested.
    Pending,
    Period {
        seconds: i64,
        until: WallTime,
    },
}

/// Computes the grace period like `rest.BeforeDelete`. `granted` is the kind's period for a first deletion.
fn compute_grace_period(old: &Value, asked: Option<i64>, granted: i64, now: WallTime) -> Grace {
    let after = |at: WallTime, seconds: i64| {
        WallTime(at.0.saturating_add(seconds.saturating_mul(1_000_000)).min(CALENDAR_END.0))
    };
    if meta::is_deleting(old) {
        let Some(running) = meta::grace_period(old).filter(|seconds| *seconds != 0) else { return Grace::None };
        let Some(seconds) = asked.filter(|seconds| *seconds < running) else { return Grace::Pending };
        // Move the deadline earlier by the difference between the old and the new period, but never into the past.
        let due = knarr_value::time::Timestamp::parse(meta::text(old, "deletionTimestamp"))
            .map_or(now.0, |at| at.seconds * 1_000_000);
        let until = after(WallTime(due), seconds - running);
        if until < now {
            return Grace::Period { seconds: if seconds == 0 { 0 } else { 1 }, until: now };
        }
        return Grace::Period { seconds, until };
    }
    Grace::Period { seconds: granted, until: after(now, granted) }
}

/// The finalizers that tell the garbage collector what to do with dependents; `None` if they do not change.
fn gc_finalizers(entry: &KindEntry, old: &Value, options: &DeleteOptions) -> Option<Vec<String>> {
    let policy = entry.compiled.dependents;
    let has = |finalizer: &str| meta::finalizers(old).any(|one| one == finalizer);
    let (orphan, foreground) = match (options.orphan_dependents, options.propagation_policy.as_deref()) {
        _ if policy == DependentsPolicy::None => (false, false),
        (Some(orphan), _) => (orphan, false),
        (None, Some(policy)) => (policy == "Orphan", policy == "Foreground"),
        // A finalizer on the object has priority over the kind's default.
        (None, None) if has(ORPHAN) || has(FOREGROUND) => (has(ORPHAN), !has(ORPHAN)),
        (None, None) => (policy == DependentsPolicy::Orphan, false),
    };
    let before: Vec<&str> = meta::finalizers(old).collect();
    let mut after: Vec<String> =
        before.iter().filter(|one| **one != ORPHAN && **one != FOREGROUND).map(|one| (*one).to_owned()).collect();
    if orphan {
        after.push(ORPHAN.to_owned());
    }
    if foreground {
        after.push(FOREGROUND.to_owned());
    }
    let kept: std::collections::BTreeSet<&str> = after.iter().map(String::as_str).collect();
    let same = before.len() == after.len() && before.iter().all(|one| kept.contains(one));
    (!same).then_some(after)
}

/// Deletes the selected objects, several at a time. Not atomic, as in Kubernetes. The response lists the objects as
/// they were before the deletion.
pub(crate) async fn delete_collection(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    list::check_options(&request.options, false)?;
    let selection = Selection::parse(request)?;
    let options = parse_delete_options(machinery, request)?;
    let listed = list::read_page(machinery, request, &selection).await?;
    let mut all_warnings = deletion_warnings(request, &options);
    for batch in listed.records.chunks(CONCURRENT_DELETES) {
        let options = &options;
        let deletions = batch.iter().map(|(key, _)| {
            Box::pin(async move {
                let (namespace, name) = request.kind.split_key(key);
                let mut warnings = Vec::new();
                match delete_object(machinery, request, namespace, name, options, &mut warnings).await {
                    Err(status) if status.reason != "NotFound" => Err(status),
                    // An object that another request has already deleted counts as a success.
                    _ => Ok(warnings),
                }
            })
        });
        let deletions: Vec<_> = deletions.collect();
        for result in join_all(deletions).await {
            all_warnings.extend(result?);
        }
    }
    let mut response = answer::list_response(machinery, request, &listed.records, &listed.meta)?;
    if let Response::Whole { warnings, .. } = &mut response {
        warnings.extend(all_warnings);
    }
    Ok(response)
}
