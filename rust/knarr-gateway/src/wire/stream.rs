//! A streamed response body: a handler writes it piece by piece. The body ends when the writer is dropped.

use bytes::Bytes;
use futures_util::stream;
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::mpsc;

use crate::wire::body::{BodyError, ReplyBody};

/// Maximum number of pieces that wait for the client before the writer blocks.
const STREAM_PIECES: usize = 4;

/// The writing end of a streamed response.
#[derive(Clone, Debug)]
pub struct StreamWriter(mpsc::Sender<Bytes>);

/// The reading end, for [`crate::cold::ColdBody::Stream`].
#[derive(Debug)]
pub struct StreamReader(mpsc::Receiver<Bytes>);

pub fn stream_pair() -> (StreamWriter, StreamReader) {
    let (sender, receiver) = mpsc::channel(STREAM_PIECES);
    (StreamWriter(sender), StreamReader(receiver))
}

impl StreamWriter {
    /// Writes a piece, and blocks while the client reads slowly. Returns false if the client is gone. Must not be
    /// called on a runtime's thread.
    pub fn write_blocking(&self, bytes: Bytes) -> bool {
        self.0.blocking_send(bytes).is_ok()
    }

    /// Writes without blocking. Returns Some(false) if the client is gone. Returns None if the client reads too slowly;
    /// try again later in that case.
    pub fn try_write(&self, bytes: Bytes) -> Option<bool> {
        match self.0.try_send(bytes) {
            Ok(()) => Some(true),
            Err(mpsc::error::TrySendError::Full(_)) => None,
            Err(mpsc::error::TrySendError::Closed(_)) => Some(false),
        }
    }

    /// Whether the client has disconnected.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

impl StreamReader {
    pub(crate) fn into_body(self) -> ReplyBody {
        let pieces = stream::unfold(self.0, async |mut pieces| {
            let bytes = pieces.recv().await?;
            Some((Ok::<_, BodyError>(Frame::data(bytes)), pieces))
        });
        ReplyBody::Stream(Box::pin(StreamBody::new(pieces)))
    }
}
