//! A fast path for an update that differs from the previous update only in a timestamp. Each node renews its Lease with
//! such an update, by default every ten seconds.
//!
//! `CompiledKind::heartbeat_path` names the field that such updates change. The body of a normal update is cached, with
//! holes for that field and the resourceVersion. If the same user's next update differs only in the holes, the fast
//! path copies the stored object and replaces two timestamps: one in that field, and one in the writer's managedFields
//! entry. The transaction checks that the stored object is unchanged. All other updates, and all rejections, take the
//! normal path.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::admission::Operation;
use knarr_schema::{CompiledKind, Pass};
use knarr_store::{Cmp, Compare, KeySpace, Op, StoreError, Txn};
use knarr_value::time::Timestamp;
use knarr_value::{Str, Value, stored};
use memchr::memchr_iter;

use crate::cache::renewals::{RenewalTemplate, split_at_quote};
use crate::encode::answer;
use crate::machinery::Machinery;
use crate::request::{Encoding, Request, Response};
use crate::reserve::UNMETERED_BYTES_MAX;
use crate::status::Status;
use crate::write::admit::admission_request;
use crate::write::body;
use crate::write::commit::ReadSet;
use crate::write::meta;
use crate::write::result::{WriteKind, WriteResult};

/// Returns the offsets at which a non-empty word occurs.
fn occurrences(text: &[u8], word: &str) -> impl Iterator<Item = usize> {
    memchr_iter(word.as_bytes()[0], text).filter(move |at| text[*at..].starts_with(word.as_bytes()))
}

/// Returns the offset of the string value of each JSON field with this name.
fn field_offsets(text: &[u8], field: &str) -> Vec<usize> {
    const SEPARATOR: &[u8] = b"\":\"";
    let ends = occurrences(text, field).filter(|at| text[..*at].ends_with(b"\"")).map(|at| at + field.len());
    ends.filter(|end| text[*end..].starts_with(SEPARATOR)).map(|end| end + SEPARATOR.len()).collect()
}

/// Returns the offset of the field's value, if its name occurs exactly once anywhere in the text.
fn unique_field_offset(text: &[u8], field: &str) -> Option<usize> {
    let once = occurrences(text, field).count() == 1;
    field_offsets(text, field).first().copied().filter(|_| once)
}

fn is_canonical_time(time: &str) -> bool {
    Timestamp::parse(time).is_ok_and(|read| read.rfc3339_micros() == time)
}

/// Tries the fast path. Returns None if the update must take the normal path.
pub(crate) async fn try_fast_renewal(machinery: &Machinery, request: &Request) -> Result<Option<Response>, Status> {
    let entry = &request.kind;
    if entry.compiled.heartbeat_path.is_empty() {
        return Ok(None);
    }
    // Skip the fast path if a webhook or policy may need to see the update.
    if machinery.admission_config().may_match(&entry.compiled.group, &entry.compiled.plural) {
        return Ok(None);
    }
    let key = entry.key(&request.namespace, &request.name);
    let Some(known) = machinery.renewals.find(&key).filter(|known| known.matches_request(request)) else {
        return Ok(None);
    };
    let Some((revision, time)) = known.extract_revision_and_time(&request.body) else { return Ok(None) };
    let Some(record) = machinery.get_record(&key)? else { return Ok(None) };
    let expected = record.mod_revision;
    let renewed = known.renewed_at..known.renewed_at + time.len();
    let now = meta::timestamp(machinery.clock.wall());
    let owned = known.owned_at..known.owned_at + now.len();
    let same = (expected.0, revision) == (known.revision.load(Ordering::Relaxed), expected.0);
    // Large objects take the normal path, which throttles writers that outrun compaction.
    if !same || !is_canonical_time(time) || record.value.len() > UNMETERED_BYTES_MAX {
        return Ok(None);
    }
    // Take the normal path for a no-op, because a no-op must not write. Also take it if the clock went back, because
    // the new time may reorder managedFields.
    let (was, last) = (record.value.get(renewed.clone()), record.value.get(owned.clone()));
    if was.is_none_or(|was| was == time.as_bytes()) || last.is_none_or(|last| last > now.as_bytes()) {
        return Ok(None);
    }
    if machinery.is_audited()
        && let Ok(object) = knarr_value::json::from_slice(&request.body)
    {
        machinery.audit_object(entry, &object);
    }
    let mut next = record.value.to_vec();
    next[renewed].copy_from_slice(time.as_bytes());
    next[owned].copy_from_slice(now.as_bytes());
    let next = Bytes::from(next);
    let same = |(key, revision): &(Bytes, Revision)| Compare::ModRevision {
        key: key.clone(),
        op: Cmp::Equal,
        revision: *revision,
    };
    let mut compare = vec![same(&(key.clone(), expected))];
    compare.extend(known.reads.iter().map(same));
    compare.extend(request.options.term.map(|term| Compare::Term { term }));
    let then = vec![Op::Put { key, value: next.clone(), lease: 0 }];
    let txn = Txn { space: KeySpace::Cluster, compare, then, otherwise: Vec::new() };
    // With several masters, a deferred write takes tens of milliseconds. Only node Leases can tolerate that delay.
    let can_wait = request.namespace == "kube-node-lease" || machinery.store.standing().alone;
    let written = if can_wait { machinery.store.txn_deferrable(txn) } else { machinery.store.txn(txn) };
    match written.await {
        Ok(outcome) if outcome.succeeded => {
            known.revision.store(outcome.revision.0, Ordering::Relaxed);
            machinery.renewals.count.fetch_add(1, Ordering::Relaxed);
            let written =
                WriteResult { kind: WriteKind::Update, stored: next, value: None, revision: outcome.revision };
            answer::write_response(machinery, request, written, Vec::new()).await.map(Some)
        }
        // Leave a conflict or an oversized write to the normal path, which reports it.
        Ok(_) | Err(StoreError::TooLarge { .. }) => Ok(None),
        Err(error) => Err(machinery.store_error_status(&error)),
    }
}

/// Caches an update from the normal path as a template, if the next update may differ only in its timestamp.
pub(crate) fn cache_template(machinery: &Machinery, request: &Request, written: &WriteResult, warnings: &[String]) {
    if request.kind.compiled.heartbeat_path.is_empty() || !warnings.is_empty() {
        return;
    }
    if let Some(known) = build_template(machinery, request, written) {
        let key = request.kind.key(&request.namespace, &request.name);
        machinery.renewals.put(key, known);
    }
}

fn build_template(machinery: &Machinery, request: &Request, written: &WriteResult) -> Option<RenewalTemplate> {
    let (entry, text) = (&request.kind, &request.body);
    let (WriteKind::Update, Some(value), Some(field)) =
        (written.kind, &written.value, entry.compiled.heartbeat_path.last())
    else {
        return None;
    };
    let simple = entry.compiled.storage.is_none()
        && entry.compiled.hooks.is_empty()
        && request.subresource.is_empty()
        && request.options.dry_run.is_empty()
        && body::body_encoding(&request.content_type).is_ok_and(|encoding| encoding == Encoding::Json)
        && !stored::decode(&written.stored).ok()?.is_deleting();
    if !simple || !is_last_owner(&entry.compiled, request, value) {
        return None;
    }
    // Make no template from a body with JSON escapes. Without escapes, a field name that occurs only once must be the
    // field itself, and not a label with the same name.
    if text.contains(&b'\\') {
        return None;
    }
    let at = [unique_field_offset(text, "resourceVersion")?, unique_field_offset(text, field)?];
    let time = value.str_at(&entry.compiled.heartbeat_path.iter().map(Str::as_str).collect::<Vec<_>>());
    let [renewed_at] = field_offsets(&written.stored, field)[..] else { return None };
    // The last "time" belongs to the last entry of managedFields.
    let owned_at = field_offsets(&written.stored, "time").last().copied()?;
    if !is_canonical_time(time) || !written.stored[renewed_at..].starts_with(time.as_bytes()) {
        return None;
    }
    let (first, second) = (at[0].min(at[1]), at[0].max(at[1]));
    let (_, between) = split_at_quote(&text[first..])?;
    let between = &between[..between.len() - (text.len() - second)];
    let (_, after) = split_at_quote(&text[second..])?;
    Some(RenewalTemplate {
        request_options: machinery.renewals.intern_options(request),
        user: Arc::clone(&request.user),
        text: [&text[..first], between, after].concat().into(),
        holes: [first, first + between.len()],
        revision_first: at[0] < at[1],
        renewed_at,
        owned_at,
        reads: admission_read_set(machinery, request, value, written.revision)?,
        revision: AtomicU64::new(written.revision.0),
    })
}

/// Whether the writer is the last entry in managedFields and the sole owner of the heartbeat field. If so, a renewal
/// changes only that entry's time.
fn is_last_owner(compiled: &CompiledKind, request: &Request, value: &Value) -> bool {
    let owners = value.path(&["metadata", "managedFields"]).and_then(Value::as_list).unwrap_or_default();
    let Some((last, others)) = owners.split_last() else { return false };
    let owns = |owner: &Value| {
        let fields = owner.get("fieldsV1");
        fields
            .and_then(|all| compiled.heartbeat_path.iter().try_fold(all, |at, name| at.get(&format!("f:{name}"))))
            .is_some()
    };
    let is = |name: &str, wanted: &str| last.str_at(&[name]) == wanted;
    is("manager", request.options.manager())
        && is("operation", "Update")
        && is("subresource", "")
        && is("apiVersion", &request.kind.api_version)
        && owns(last)
        && !others.iter().any(owns)
}

/// Returns the keys and revisions that admission reads for this update. Returns None if any has changed since
/// `revision`, or if admission reads a whole range. Quota counters are skipped, because a heartbeat cannot change them.
fn admission_read_set(
    machinery: &Machinery,
    request: &Request,
    value: &Value,
    revision: Revision,
) -> Option<Vec<(Bytes, Revision)>> {
    let admission = admission_request(request, Operation::Update, Some(value), "");
    let mut reads = ReadSet::default();
    for pass in [Pass::Mutate, Pass::Validate, Pass::Warn] {
        machinery.read_plugin_inputs(&request.kind.compiled, pass, &admission, value, &mut reads).ok()?;
    }
    let settled = reads.ranges.is_empty() && reads.keys.iter().all(|(_, of)| *of < revision);
    settled.then_some(reads.keys)
}
