//! One request and its outcome.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Method};
use knarr_client::{ApiRequest, ApiResponse, Client, Stream};
use memchr::memmem::FinderRev;
use parking_lot::Mutex;
use std::sync::LazyLock;

/// Maximum number of samples to keep if nobody takes them.
const SAMPLES_MAX: usize = 1 << 20;
const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The measurement of one request.
#[derive(Clone, Debug)]
pub struct Sample {
    /// The number of the object or node.
    pub number: u32,
    /// Whether this is the deletion that follows a creation.
    pub is_deletion: bool,
    /// When the request was due. It may have been sent later.
    pub began: Instant,
    pub took: Duration,
    /// The response's revision, or 0 if it has none.
    pub outcome: Result<u64, RequestFailure>,
}

/// A failed request. Code 0 means that there was no response, and the body then holds the reason.
#[derive(Clone, Debug)]
pub struct RequestFailure {
    pub code: u16,
    pub body: Bytes,
}

impl RequestFailure {
    /// The failure that a line of a watch reports, if it is an ERROR event.
    pub(crate) fn of_error_event(line: &[u8]) -> Option<Self> {
        if !line.starts_with(br#"{"type":"ERROR""#) {
            return None;
        }
        let event: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
        let code = event["object"]["code"].as_u64().and_then(|code| u16::try_from(code).ok());
        Some(Self { code: code.unwrap_or(500), body: event["object"].to_string().into() })
    }
}

/// The latest failure of a background task, and when the failure happened.
#[derive(Debug, Default)]
pub struct LastError(Mutex<Option<(Instant, RequestFailure)>>);

impl LastError {
    pub(crate) fn set(&self, failure: &RequestFailure) {
        *self.0.lock() = Some((Instant::now(), failure.clone()));
    }

    pub fn get(&self) -> Option<(Instant, RequestFailure)> {
        self.0.lock().clone()
    }
}

/// Stores samples until somebody takes them.
#[derive(Debug, Default)]
pub struct Samples(Mutex<Vec<Sample>>);

impl Samples {
    pub fn add(&self, sample: Sample) {
        let mut all = self.0.lock();
        if all.len() < SAMPLES_MAX {
            all.push(sample);
        }
    }

    pub fn take(&self) -> Vec<Sample> {
        std::mem::take(&mut self.0.lock())
    }
}

pub fn json_call(method: Method, path: String, body: String, timeout: Duration) -> ApiRequest {
    ApiRequest { method, path, body: body.into(), content_type: JSON, accept: JSON, timeout }
}

/// Sends a request; returns the response or the failure.
pub async fn send(client: &Client, call: &ApiRequest) -> Result<ApiResponse, RequestFailure> {
    match client.request(call).await {
        Ok(answer) if answer.code < 400 => Ok(answer),
        Ok(answer) => Err(RequestFailure { code: answer.code, body: answer.body }),
        Err(error) => Err(RequestFailure { code: 0, body: error.to_string().into() }),
    }
}

/// Opens a watch; returns its stream or the failure.
pub async fn open_stream(client: &Client, call: &ApiRequest) -> Result<Stream, RequestFailure> {
    match client.stream(call).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(answer)) => Err(RequestFailure { code: answer.code, body: answer.body }),
        Err(error) => Err(RequestFailure { code: 0, body: error.to_string().into() }),
    }
}

/// The last revision in a piece of JSON, 0 for none.
pub fn last_resource_version(text: &[u8]) -> u64 {
    const NAME: &[u8] = b"\"resourceVersion\":\"";
    static FINDER: LazyLock<FinderRev<'static>> = LazyLock::new(|| FinderRev::new(NAME));
    let Some(at) = FINDER.rfind(text) else { return 0 };
    let digits = text[at + NAME.len()..].iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |number: u64, digit| number.wrapping_mul(10).wrapping_add(u64::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_event_has_its_status() {
        let line = br#"{"type":"ERROR","object":{"message":"too old","code":410}}"#;
        let failure = RequestFailure::of_error_event(line).expect("a failure");
        assert_eq!((failure.code, &failure.body[..]), (410, &br#"{"message":"too old","code":410}"#[..]));
        assert!(RequestFailure::of_error_event(br#"{"type":"ADDED","object":{}}"#).is_none());
    }

    #[test]
    fn the_last_revision_counts() {
        assert_eq!(last_resource_version(br#"{"resourceVersion":"12"} {"resourceVersion":"345","x":1}"#), 345);
        assert_eq!(last_resource_version(b"{}"), 0);
        assert_eq!(last_resource_version(br#"{"resourceVersion":""#), 0);
    }
}
