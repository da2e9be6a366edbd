//! Builds responses from a code, headers and a body, or from a Status.

use std::cell::RefCell;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, WARNING};
use http::{Response, StatusCode};
use knarr_base::WallTime;
use knarr_base::limits::WARNINGS_MAX;
use knarr_machinery::Status;

use crate::wire::body::ReplyBody;

pub type Reply = Response<ReplyBody>;

pub const JSON: HeaderValue = HeaderValue::from_static("application/json");
pub const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
pub static AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

thread_local! {
    /// Caches the Date header for the current second.
    static DATE: RefCell<(u64, HeaderValue)> = const { RefCell::new((u64::MAX, HeaderValue::from_static(""))) };
}

/// Marks a header value as sensitive, to keep it out of HTTP/2's header table. Use this for values that differ in every
/// response.
pub fn never_indexed(mut value: HeaderValue) -> HeaderValue {
    value.set_sensitive(true);
    value
}

/// The value of the header Date.
pub fn date_header(now: WallTime) -> HeaderValue {
    let second = u64::try_from(now.0 / 1_000_000).unwrap_or(0);
    DATE.with_borrow_mut(|(known, value)| {
        if *known != second {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(second));
            *value = never_indexed(HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static("")));
            *known = second;
        }
        value.clone()
    })
}

/// A response with the common headers.
pub fn reply(code: u16, content_type: HeaderValue, body: ReplyBody) -> Reply {
    let length = body.len();
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.reserve(8);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    headers.insert(CONTENT_TYPE, content_type);
    if let Some(length) = length {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    response
}

pub fn text(code: u16, text: impl Into<Bytes>) -> Reply {
    let mut reply = reply(code, TEXT, ReplyBody::from_chunks(vec![text.into()]));
    reply.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    reply
}

/// The response to an unknown path: text instead of a Status, unless the path is below a built-in group and version.
pub fn not_found(below_served: bool) -> Reply {
    if below_served { status(&Status::no_such_path()) } else { text(404, "404 page not found\n") }
}

/// A Status as JSON. (Kubernetes would use the requested encoding, but every client recognizes a JSON Status by its
/// content type.)
pub fn status(status: &Status) -> Reply {
    let mut reply = reply(status.code, JSON, ReplyBody::from_chunks(vec![Bytes::from(status.to_json_line())]));
    let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    set_retry_after(&mut reply, seconds);
    add_warnings(&mut reply, &status.warnings);
    reply
}

pub fn set_retry_after(reply: &mut Reply, seconds: u32) {
    if seconds > 0 {
        reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
}

/// Adds one header per warning.
pub fn add_warnings(reply: &mut Reply, warnings: &[String]) {
    for warning in warning_values(warnings) {
        if let Ok(value) = HeaderValue::from_bytes(warning.as_bytes()) {
            reply.headers_mut().append(WARNING, value);
        }
    }
}

/// `299 - "text"` for each warning. Control characters become spaces, because they are not allowed in a header.
pub(crate) fn warning_values(warnings: &[String]) -> impl Iterator<Item = String> {
    warnings.iter().take(WARNINGS_MAX).map(|warning| {
        let text: String = warning.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
        format!("299 - \"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
    })
}

/// A marker on a response. It says that the server terminated the request to protect itself.
#[derive(Clone, Copy)]
struct Terminated;

/// Builds the response for a request that the gateway rejects, and counts a 429 or 504 as a termination. A handler's
/// own 429, such as for a blocked eviction, does not count.
pub(crate) fn rejection(reason: &Status) -> Reply {
    let mut response = status(reason);
    if matches!(response.status().as_u16(), 429 | 504) {
        response.extensions_mut().insert(Terminated);
    }
    response
}

pub(crate) fn is_terminated(response: &Reply) -> bool {
    response.extensions().get::<Terminated>().is_some()
}

/// A response with metrics.
pub(crate) fn metrics(text: String) -> Reply {
    let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    reply(200, content_type, ReplyBody::from_chunks(vec![text.into()]))
}
