//! The audit data of one request. The final event is written when the trail is dropped, so it is written no matter how
//! the request ends.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use knarr_authz::{Attributes, Decision, Target};
use knarr_base::{User, WallTime};
use knarr_machinery::{RequestBody, Status};
use knarr_schema::CompiledKind;
use knarr_value::{Value, json};
use parking_lot::Mutex;

use super::event::{self, ObjectRef, Origin};
use super::policy::{AuditSettings, Level, Stage};
use super::queue::TenantId;
use super::{Auditor, bodies};

const DECISION: &str = "authorization.k8s.io/decision";
const REASON: &str = "authorization.k8s.io/reason";
/// Annotations with this prefix contain a part of the object, so they are recorded only at level Request or above.
const PATCH_PREFIX: &str = "patch.webhook.admission.k8s.io/";
/// Deprecated resources of the core group. Other kinds declare their own deprecation.
const DEPRECATED: [&str; 2] = ["componentstatuses", "endpoints"];
/// The largest event buffer that a thread keeps for reuse.
const LINE_BYTES_KEPT: usize = 64 << 10;

thread_local! {
    static LINE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The result of authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allow,
    Forbid,
    /// The path's handler authorizes the request. A 403 response means that it was denied.
    LeftToHandler,
}

/// The event fields that are filled in during the request. The byte strings are JSON, or empty.
#[derive(Default)]
struct EventDetails {
    impersonated: Vec<u8>,
    object: Option<ObjectRef>,
    authorization: Option<(Verdict, String)>,
    annotations: Vec<(Cow<'static, str>, String)>,
    /// The response code; 0 until there is a response.
    code: u16,
    status: Vec<u8>,
    request: Vec<u8>,
    response: Vec<u8>,
    /// Whether a body was omitted because of its size.
    truncated: bool,
}

pub struct Trail {
    audit: Arc<Auditor>,
    tenant: TenantId,
    settings: AuditSettings,
    received: WallTime,
    /// The JSON prefix of all events. The next two fields are offsets into it.
    head: Vec<u8>,
    stage_at: usize,
    impersonated_at: usize,
    /// Whether the request is a watch, a log or a proxy request.
    streams: bool,
    /// If false, the request gets a single event, with the stage ResponseStarted, as in Kubernetes.
    authenticated: bool,
    /// Whether the response is an API object. Other response bodies are never recorded, because they may contain secret
    /// keys.
    returns_object: bool,
    details: Mutex<EventDetails>,
}

impl Trail {
    pub(super) fn begin(
        audit: &Arc<Auditor>,
        settings: AuditSettings,
        received: WallTime,
        origin: &Origin<'_>,
        user: Option<&User>,
        (attributes, version): (&Attributes<'_>, &str),
        streams: bool,
    ) -> Arc<Self> {
        let mut head = Vec::with_capacity(768);
        head.extend_from_slice(br#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","level":""#);
        head.extend_from_slice(settings.level.name().as_bytes());
        event::write_field("\",\"auditID\":", &String::from_utf8_lossy(origin.id), &mut head);
        head.extend_from_slice(b",\"stage\":\"");
        let stage_at = head.len();
        event::write_field("\",\"requestURI\":", origin.uri, &mut head);
        event::write_field(",\"verb\":", origin.verb, &mut head);
        head.extend_from_slice(b",\"user\":");
        event::write_user(user, &mut head);
        let impersonated_at = head.len();
        event::write_source(origin, &mut head);
        let returns_object = match attributes.target {
            Target::Path(path) => matches!(path.split('/').nth(1), Some("api" | "apis")),
            Target::Resource { .. } => true,
        };
        let trail = Arc::new(Self {
            audit: audit.clone(),
            tenant: audit.tenant_of(user, &attributes.target),
            settings,
            received,
            head,
            stage_at,
            impersonated_at,
            streams,
            authenticated: user.is_some(),
            returns_object,
            details: Mutex::new(EventDetails {
                object: ObjectRef::new(&attributes.target, version),
                ..EventDetails::default()
            }),
        });
        if trail.authenticated {
            trail.emit(Stage::RequestReceived);
        }
        trail
    }

    /// Records the impersonated user. `constraint` is the verb that has permitted a constrained impersonation.
    pub(crate) fn record_impersonation(&self, user: &User, constraint: Option<&str>) {
        let text = &mut self.details.lock().impersonated;
        text.clear();
        text.extend_from_slice(b",\"impersonatedUser\":");
        event::write_user(Some(user), text);
        if let Some(verb) = constraint {
            event::write_field(r#","authenticationMetadata":{"impersonationConstraint":"#, verb, text);
            text.push(b'}');
        }
    }

    /// Records the decision and its reason, replacing any earlier decision.
    pub(crate) fn record_authorization(&self, user: &User, attributes: &Attributes<'_>, verdict: Verdict) {
        let authorizer = &self.audit.authorizer;
        let reason = match verdict {
            Verdict::Allow => authorizer.explain(user, attributes).unwrap_or_default(),
            Verdict::Forbid => match authorizer.authorize(user, attributes) {
                Decision::Denied(reason) => reason,
                Decision::Allowed => String::new(),
            },
            Verdict::LeftToHandler => String::new(),
        };
        self.details.lock().authorization = Some((verdict, reason));
    }

    /// Adds an annotation, unless its key is already set.
    pub(crate) fn annotate(&self, key: impl Into<Cow<'static, str>>, value: String) {
        let key = key.into();
        let too_detailed = self.settings.level == Level::Metadata && key.starts_with(PATCH_PREFIX);
        let annotations = &mut self.details.lock().annotations;
        if !too_detailed && key != DECISION && key != REASON && annotations.iter().all(|(known, _)| *known != key) {
            annotations.push((key, value));
        }
    }

    /// Annotates the event if this kind's API is deprecated.
    pub(crate) fn record_deprecation(&self, kind: &CompiledKind) {
        if !kind.deprecation.is_empty() || (kind.group.is_empty() && DEPRECATED.contains(&kind.plural.as_str())) {
            self.annotate("k8s.io/deprecated", "true".to_owned());
        }
    }

    /// Records the decoded request body. Only the first body is kept, because a request such as an eviction may cause
    /// further requests with their own bodies.
    pub fn record_request(&self, body: RequestBody<'_>) {
        let details = &mut *self.details.lock();
        if let (RequestBody::Object { object, .. }, Some(reference)) = (body, &mut details.object) {
            reference.fill_from_body(object);
        }
        if self.settings.level == Level::Metadata || !details.request.is_empty() || details.truncated {
            return;
        }
        details.request = match body {
            RequestBody::Patch(patch) => json::to_vec(patch),
            RequestBody::Object { api_version, kind, object } => {
                self.encode_object(bodies::without_unknown_fields(&self.audit.types, api_version, kind, object))
            }
        };
        if details.request.len() > bodies::BYTES_MAX {
            (details.request, details.truncated) = (Vec::new(), true);
        }
    }

    fn encode_object(&self, mut object: Value) -> Vec<u8> {
        if self.settings.omits_managed_fields {
            bodies::remove_managed_fields(&mut object);
        }
        json::to_vec(&object)
    }

    /// Whether [`Trail::record_response`] decodes every body, and not only a Status.
    pub(crate) fn logs_response_body(&self) -> bool {
        self.settings.level == Level::RequestResponse && self.returns_object
    }

    /// Records the response. `chunks` is its whole body, or empty for a stream.
    pub(crate) fn record_response(&self, code: u16, content_type: &str, chunks: &[Bytes]) {
        let bytes: usize = chunks.iter().map(Bytes::len).sum();
        let is_needed = self.logs_response_body() || code >= 400 || bodies::may_be_status(content_type, chunks);
        let decoded = (is_needed && (1..=bodies::BYTES_MAX).contains(&bytes))
            .then(|| bodies::decode(&self.audit.types, content_type, &chunks.concat()))
            .flatten();
        let status = decoded.as_ref().and_then(|response| bodies::encode_response_status(response, code));
        let is_recorded = self.settings.level == Level::RequestResponse && (self.returns_object || status.is_some());
        let response = decoded.filter(|_| is_recorded).map(|response| self.encode_object(response));
        {
            let details = &mut *self.details.lock();
            details.code = code;
            details.status = status.unwrap_or_default();
            details.response = response.unwrap_or_default();
            details.truncated |= is_recorded && bytes > bodies::BYTES_MAX;
        }
        if self.streams && self.authenticated {
            self.emit(Stage::ResponseStarted);
        }
    }

    /// Records a response that is a Status.
    pub fn record_status(&self, status: &Status) {
        self.record_response(status.code, "application/json", &[status.to_json().into()]);
    }

    fn emit(&self, stage: Stage) {
        if self.settings.omitted[stage as usize] {
            return;
        }
        let now = if stage == Stage::RequestReceived { self.received } else { self.audit.clock.wall() };
        let details = &*self.details.lock();
        let body_bytes = details.request.len() + details.response.len();
        let mut line = LINE.take();
        let mut written = None;
        for queue in &self.audit.queues {
            let with_bodies = body_bytes == 0 || queue.has_room_for_bodies(self.tenant, body_bytes);
            if written.replace(with_bodies) != Some(with_bodies) {
                line.clear();
                self.write(stage, now, details, with_bodies, &mut line);
            }
            queue.push(self.tenant, &line);
        }
        if line.capacity() <= LINE_BYTES_KEPT {
            LINE.set(line);
        }
    }

    fn write(&self, stage: Stage, now: WallTime, details: &EventDetails, with_bodies: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.head[..self.stage_at]);
        out.extend_from_slice(stage.name().as_bytes());
        out.extend_from_slice(&self.head[self.stage_at..self.impersonated_at]);
        out.extend_from_slice(&details.impersonated);
        out.extend_from_slice(&self.head[self.impersonated_at..]);
        if let Some(object) = &details.object {
            object.write(out);
        }
        if !details.status.is_empty() {
            out.extend_from_slice(b",\"responseStatus\":");
            out.extend_from_slice(&details.status);
        } else if let Ok(code) = http::StatusCode::from_u16(details.code) {
            out.extend_from_slice(br#","responseStatus":{"metadata":{},"code":"#);
            out.extend_from_slice(code.as_str().as_bytes());
            out.push(b'}');
        }
        for (name, body) in [(",\"requestObject\":", &details.request), (",\"responseObject\":", &details.response)] {
            if with_bodies && !body.is_empty() {
                out.extend_from_slice(name.as_bytes());
                out.extend_from_slice(body);
            }
        }
        event::write_time(",\"requestReceivedTimestamp\":", self.received, out);
        event::write_time(",\"stageTimestamp\":", now, out);
        write_annotations(details, details.truncated || !with_bodies, out);
        out.extend_from_slice(b"}\n");
    }
}

fn write_annotations(details: &EventDetails, truncated: bool, out: &mut Vec<u8>) {
    if details.authorization.is_none() && details.annotations.is_empty() && !truncated {
        return;
    }
    out.extend_from_slice(b",\"annotations\":{");
    if let Some((verdict, reason)) = &details.authorization {
        let before = match (verdict, details.code) {
            (Verdict::Forbid, _) | (Verdict::LeftToHandler, 403) => {
                r#""authorization.k8s.io/decision":"forbid","authorization.k8s.io/reason":"#
            }
            _ => r#""authorization.k8s.io/decision":"allow","authorization.k8s.io/reason":"#,
        };
        event::write_field(before, reason, out);
        out.push(b',');
    }
    for (key, value) in &details.annotations {
        json::write_str(key, out);
        event::write_field(":", value, out);
        out.push(b',');
    }
    if truncated {
        out.extend_from_slice(br#""audit.k8s.io/truncated":"true""#);
    }
    event::close_bracket(b'}', out);
}

impl Drop for Trail {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.streams = false;
            self.record_status(&Status::internal("the server panicked"));
            return self.emit(Stage::Panic);
        }
        if self.details.get_mut().code == 0 {
            self.record_status(&Status::timeout(
                "the connection was closed before the response; a write may have succeeded",
            ));
        }
        self.emit(if self.authenticated { Stage::ResponseComplete } else { Stage::ResponseStarted });
    }
}
