//! A fast path for creating a pod whose request is the same as an earlier one, except for the name.
//!
//! Defaults, field tracking, validation and the built-in admission plugins are pure functions of the request, the user,
//! the current second, and the objects that admission reads. So the resulting pod is cached as a template, with holes
//! for its random parts. As on the normal path, the transaction checks that the objects read by admission are
//! unchanged. Quotas are counted each time. A request takes the normal path if it involves webhooks, policies, hooks,
//! auditing or warnings, or if it is rejected.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use knarr_base::Revision;
use knarr_base::limits::INLINE_BYTES_MAX;
use knarr_schema::Pass;
use knarr_schema::admission::Operation;
use knarr_value::{Value, formats, stored};
use memchr::{memchr, memmem};

use crate::cache::replicas::{CreateRequest, Hole, Lookup, Naming, ReplicaTemplate};
use crate::machinery::Machinery;
use crate::request::{Encoding, Request};
use crate::status::Status;
use crate::terminating::PODS;
use crate::write::admit::admission_request;
use crate::write::body;
use crate::write::commit::{CommitOutcome, ReadSet};
use crate::write::identity::NewIdentity;
use crate::write::meta;
use crate::write::result::{WriteKind, WriteResult};

/// What precedes the random suffix in the name of a ServiceAccount's volume.
const TOKEN_VOLUME_PREFIX: &[u8] = b"kube-api-access-";

pub(crate) enum Attempt {
    Created(WriteResult),
    /// The normal path must create the pod. It should then call `remember`, which may cache the pod as a template.
    Repeated(Box<Replica>),
    Unique,
}

/// A create request that repeats an earlier request.
pub(crate) struct Replica {
    request: CreateRequest,
    first_name: Bytes,
    second: i64,
}

/// Tries the fast path.
pub(crate) async fn try_create(
    machinery: &Machinery,
    request: &Request,
    identity: &mut NewIdentity,
) -> Result<Attempt, Status> {
    if !is_eligible(machinery, request) {
        return Ok(Attempt::Unique);
    }
    let replica = Replica::of(machinery, request, identity);
    match machinery.replicas.look_up(&replica.request, replica.second) {
        Lookup::First => return Ok(Attempt::Unique),
        Lookup::Repeated => {}
        Lookup::Found(template) => {
            if let Some(created) = create_from(machinery, request, (&template, &replica.first_name), identity).await? {
                return Ok(Attempt::Created(created));
            }
        }
    }
    Ok(Attempt::Repeated(Box::new(replica)))
}

fn is_eligible(machinery: &Machinery, request: &Request) -> bool {
    let compiled = &request.kind.compiled;
    request.kind.prefix == PODS
        && request.body.len() <= INLINE_BYTES_MAX
        && request.options.dry_run.is_empty()
        && request.options.recreates.is_empty()
        && !request.options.keep_status
        && compiled.hooks.is_empty()
        && !machinery.is_audited()
        && !machinery.admission_config().may_match(&compiled.group, &compiled.plural)
}

/// Creates a pod from a template. Returns None if the request must take the normal path.
async fn create_from(
    machinery: &Machinery,
    request: &Request,
    (template, first_name): (&ReplicaTemplate, &Bytes),
    identity: &mut NewIdentity,
) -> Result<Option<WriteResult>, Status> {
    if !Arc::ptr_eq(&template.user, &request.user) && template.user != request.user {
        return Ok(None);
    }
    let name = match &template.naming {
        Naming::Given => std::str::from_utf8(first_name).unwrap_or_default().to_owned(),
        Naming::Generated { first_name: known, .. } if known != first_name => return Ok(None),
        Naming::Generated { prefix, .. } => identity.generated_name(machinery, prefix).to_owned(),
    };
    if !formats::validate_dns1123_label(&name).is_empty() {
        return Ok(None);
    }
    let mut stored = template.stored.to_vec();
    let packed_uid = stored::uid_bytes(&identity.uid);
    for (hole, offset) in &template.holes {
        let filling = match hole {
            Hole::Name => name.as_bytes(),
            Hole::Uid => identity.uid.as_bytes(),
            Hole::PackedUid => &packed_uid,
            Hole::TokenSuffix => identity.suffix.as_bytes(),
        };
        stored[*offset..offset + filling.len()].copy_from_slice(filling);
    }
    let stored = Bytes::from(stored);
    let mut reads = ReadSet::for_request(request);
    reads.keys.clone_from(&template.read_keys);
    reads.ranges.clone_from(&template.read_ranges);
    let Ok(counted) = machinery.counter_ops(request, Operation::Create, (Some(&template.pod), None), &mut reads) else {
        return Ok(None);
    };
    let key = request.kind.key(&request.namespace, &name);
    let CommitOutcome::Done(revision) =
        machinery.commit(&key, Revision(0), Some(stored.clone()), &reads, counted).await?
    else {
        return Ok(None);
    };
    machinery.replicas.count.fetch_add(1, Ordering::Relaxed);
    Ok(Some(WriteResult { kind: WriteKind::Create, stored, value: None, revision }))
}

impl Replica {
    fn of(machinery: &Machinery, request: &Request, identity: &NewIdentity) -> Self {
        let is_json = body::body_encoding(&request.content_type).is_ok_and(|encoding| encoding == Encoding::Json);
        let name = is_json.then(|| find_first_name(&request.body)).flatten().unwrap_or_default();
        let described = CreateRequest {
            kind_serial: request.kind.serial,
            feature_level: machinery.store.standing().level,
            namespace: request.namespace.clone(),
            content_type: request.content_type.clone(),
            manager: request.options.manager().into(),
            field_validation: request.options.field_validation.clone(),
            body: (request.body.slice(..name.start), request.body.slice(name.end..)),
            name_len: name.len(),
        };
        Self { request: described, first_name: request.body.slice(name), second: meta::second(identity.created) }
    }

    /// Caches a pod as a template, after the normal path has accepted the pod without warnings. Does nothing if the
    /// same request could yield a pod that differs outside the template's holes.
    pub fn remember(
        self,
        machinery: &Machinery,
        request: &Request,
        (pod, stored): (&Value, &Bytes),
        identity: &NewIdentity,
        reads: ReadSet,
    ) {
        let second = self.second;
        if let Some(template) = self.into_template(machinery, request, (pod, stored), identity, reads) {
            machinery.replicas.put(template, second);
        }
    }

    fn into_template(
        self,
        machinery: &Machinery,
        request: &Request,
        (pod, stored): (&Value, &Bytes),
        identity: &NewIdentity,
        mut reads: ReadSet,
    ) -> Option<ReplicaTemplate> {
        // A webhook or policy may have been added since the request began.
        if !is_eligible(machinery, request) {
            return None;
        }
        // Make no template for a pod with a node, because it gets that node's labels. Make none for a pod with an
        // ephemeral volume either, because the volume's claim is named after the pod.
        let has_ephemeral = pod.list_at(&["spec", "volumes"]).iter().any(|volume| volume.get("ephemeral").is_some());
        if !pod.str_at(&["spec", "nodeName"]).is_empty() || has_ephemeral || stored.len() > INLINE_BYTES_MAX {
            return None;
        }
        // Add the objects that admission reads only for warnings. The normal path leaves them out of its read set, but
        // a template depends on them.
        let admission = admission_request(request, Operation::Create, None, "");
        machinery.read_plugin_inputs(&request.kind.compiled, Pass::Warn, &admission, pod, &mut reads).ok()?;
        if reads.found.iter().any(|(query, _)| !query.is_guarded) {
            return None;
        }
        let name = meta::name(pod);
        let naming = if identity.is_generated(name) {
            Naming::Generated { prefix: meta::text(pod, "generateName").into(), first_name: self.first_name }
        } else {
            // If the body has no escapes and contains the name only once, that occurrence must be the source of the
            // pod's name.
            let is_the_name = self.first_name == name && memchr(b'\\', &request.body).is_none();
            (is_the_name && only_offset(&request.body, name.as_bytes()).is_some()).then_some(Naming::Given)?
        };
        Some(ReplicaTemplate {
            request: self.request,
            user: Arc::clone(&request.user),
            naming,
            pod: pod.clone(),
            stored: stored.clone(),
            holes: find_holes(stored, name, identity)?,
            read_keys: reads.keys,
            read_ranges: reads.ranges,
        })
    }
}

/// Returns the byte range of the string value of the first `name` field, at any depth.
fn find_first_name(json: &[u8]) -> Option<std::ops::Range<usize>> {
    const FIELD: &[u8] = b"\"name\":";
    let after_field = &json[memmem::find(json, FIELD)? + FIELD.len()..];
    let text = after_field.trim_ascii_start().strip_prefix(b"\"")?;
    let start = json.len() - text.len();
    Some(start..start + memchr(b'"', text)?)
}

/// Finds the offsets of the name, the uid and the token volume's suffix in a stored pod. Returns None if one of these
/// values also occurs elsewhere in the pod.
fn find_holes(stored: &[u8], name: &str, identity: &NewIdentity) -> Option<Vec<(Hole, usize)>> {
    let mut holes = vec![
        (Hole::Name, only_offset(stored, name.as_bytes())?),
        (Hole::Uid, only_offset(stored, identity.uid.as_bytes())?),
        (Hole::PackedUid, only_offset(stored, &stored::uid_bytes(&identity.uid))?),
    ];
    for offset in memmem::find_iter(stored, identity.suffix.as_bytes()) {
        holes.push(stored[..offset].ends_with(TOKEN_VOLUME_PREFIX).then_some((Hole::TokenSuffix, offset))?);
    }
    Some(holes)
}

fn only_offset(text: &[u8], word: &[u8]) -> Option<usize> {
    let first = memmem::find(text, word)?;
    (memmem::rfind(text, word) == Some(first)).then_some(first)
}
