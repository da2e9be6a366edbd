//! The body of a request.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Version;
use http_body::Body;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use knarr_machinery::Status;
use tokio::runtime::Handle;

/// How many bytes of a rejected body are still read, and for how long.
const DRAINED_BYTES_MAX: usize = 64 << 20;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A body that is arriving on a connection, or is already in memory.
pub struct Upload {
    arriving: Option<Incoming>,
    in_memory: Bytes,
    /// True for HTTP/1, where the body must be consumed before the next request can be read.
    blocks_connection: bool,
}

impl Upload {
    pub fn from_incoming(body: Incoming, version: Version) -> Self {
        let arriving = (!body.is_end_stream()).then_some(body);
        Self { arriving, in_memory: Bytes::new(), blocks_connection: version < Version::HTTP_2 }
    }

    pub fn from_bytes(bytes: Bytes) -> Self {
        Self { arriving: None, in_memory: bytes, blocks_connection: false }
    }

    /// The announced size; None if it is unknown.
    pub fn size(&self) -> Option<usize> {
        match &self.arriving {
            Some(body) => body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok()),
            None => Some(self.in_memory.len()),
        }
    }

    /// The whole body. Errors: 413 if it has more than `max` bytes, 400 if it is incomplete.
    pub async fn read(mut self, max: usize) -> Result<Bytes, Status> {
        let mut first = std::mem::take(&mut self.in_memory);
        let Some(mut body) = self.arriving.take() else {
            return if first.len() > max { Err(Status::body_too_large(max)) } else { Ok(first) };
        };
        let mut joined = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| Status::bad_request(format!("reading the body: {error}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if first.len() + joined.len() + data.len() > max {
                drain(body).await;
                return Err(Status::body_too_large(max));
            }
            if first.is_empty() && joined.is_empty() {
                // Most bodies are a single frame, which is used without copying.
                first = data;
            } else {
                joined.extend_from_slice(&std::mem::take(&mut first));
                joined.extend_from_slice(&data);
            }
        }
        Ok(if joined.is_empty() { first } else { joined.freeze() })
    }

    /// The body for a request to a proxy's backend.
    pub fn into_proxy_body(mut self) -> BoxBody<Bytes, hyper::Error> {
        match self.arriving.take() {
            Some(body) => body.boxed(),
            None => Full::new(std::mem::take(&mut self.in_memory)).map_err(|never| match never {}).boxed(),
        }
    }
}

/// Drains the unread body of a rejected HTTP/1 request. Otherwise hyper would close the connection without telling the
/// client, whose next request would fail.
impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(body) = self.arriving.take().filter(|_| self.blocks_connection)
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(drain(body));
        }
    }
}

/// Reads and discards the rest of a body. If the connection closed while the client was still writing, the client would
/// miss the response.
async fn drain(mut body: Incoming) {
    let discard = async {
        let mut left = DRAINED_BYTES_MAX;
        while left > 0
            && let Some(Ok(frame)) = body.frame().await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
        }
    };
    // Ignore a timeout, which does not affect the response.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, discard).await;
}
