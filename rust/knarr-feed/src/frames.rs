//! The frames of a feed. The body of `POST /knarr/v1/feed` carries [`Command`]s, and its response carries [`Frame`]s.
//!
//! ```text
//!   frame = type (1 byte), subscription (number), length (number), payload
//!
//!   node                          master
//!   Subscribe 1, revision 40  ->
//!   Subscribe 2, revision 42  ->
//!                             <-  Opened 1, Opened 2
//!                             <-  Piece 2             a large event begins
//!                             <-  Message 1 at 45     and does not delay a pod
//!                             <-  Message 2 at 44     the large event ends
//!                             <-  Progress 50         1 and 2 are complete up to revision 50
//!                             <-  Ended 2, 403
//! ```
//!
//! The client numbers its subscriptions. It does not reuse a number at once, because frames of a cancelled subscription
//! may still be under way.

use bytes::{Buf, Bytes, BytesMut};

use crate::codec::{Malformed, Reader, TRUNCATED, put_bytes, put_number};

/// The feed's path. The parameter `revision` names the newest revision that the client has seen.
pub const PATH: &str = "/knarr/v1/feed";
/// A longer message is cut into pieces. A piece fills one TLS record, and takes about a millisecond at 100 Mbit/s.
pub const PIECE_BYTES_MAX: usize = 16 << 10;
/// The most subscriptions of one feed: as many as the watches of one client.
pub const SUBSCRIPTIONS_MAX: usize = 10_000;
/// The longest target: as long as the headers of a request.
const TARGET_BYTES_MAX: usize = 64 << 10;
/// The longest payload: a target after a revision.
const PAYLOAD_BYTES_MAX: usize = TARGET_BYTES_MAX + 10;

const SUBSCRIBE: u8 = 1;
const UNSUBSCRIBE: u8 = 2;
const OPENED: u8 = 3;
const PIECE: u8 = 4;
const MESSAGE: u8 = 5;
const ENDED: u8 = 6;
const PROGRESS: u8 = 7;

const UNKNOWN_TYPE: Malformed = Malformed("a frame has an unknown type");

/// What a subscription asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target<'a> {
    /// The path of a collection, and a query with its selectors.
    pub path: &'a str,
    /// `Accept`, and the headers of impersonation. If there are any of the latter, they replace those of the feed.
    pub headers: Vec<(&'a str, &'a str)>,
    /// Asks for the differences of a table instead of watch events.
    pub wants_differences: bool,
}

impl<'a> Target<'a> {
    /// Errors: the path and the headers are too long.
    pub fn encode(&self) -> Result<Bytes, Malformed> {
        let mut out = vec![u8::from(self.wants_differences)];
        put_bytes(&mut out, self.path.as_bytes());
        for (name, value) in &self.headers {
            put_bytes(&mut out, name.as_bytes());
            put_bytes(&mut out, value.as_bytes());
        }
        if out.len() > TARGET_BYTES_MAX {
            return Err(Malformed("a subscription's path is too long"));
        }
        Ok(out.into_boxed_slice().into())
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        let wants_differences = reader.byte()? != 0;
        let mut target = Self { path: reader.text()?, headers: Vec::new(), wants_differences };
        while !reader.is_empty() {
            target.headers.push((reader.text()?, reader.text()?));
        }
        Ok(target)
    }
}

/// A frame from the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Asks for the changes after `revision`. `target` is an encoded [`Target`]. For differences, the revision 0 asks
    /// for a snapshot first.
    Subscribe {
        id: u32,
        revision: u64,
        target: Bytes,
    },
    Unsubscribe {
        id: u32,
    },
}

/// A frame from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    Opened {
        id: u32,
    },
    /// A part of a message that is not its last.
    Piece {
        id: u32,
        data: Bytes,
    },
    /// A message, or its last part: one watch event, or one message of a table. With it, the subscription is complete
    /// up to `revision`, unless that is 0.
    Message {
        id: u32,
        revision: u64,
        data: Bytes,
    },
    /// The subscription was refused or has ended. `status` is the body that a watch would have got with this HTTP code.
    Ended {
        id: u32,
        code: u16,
        status: Bytes,
    },
    /// The heartbeat. All opened subscriptions that have a revision are complete up to `revision`. The next heartbeat
    /// comes within `period_ms`.
    Progress {
        revision: u64,
        period_ms: u32,
    },
}

fn put_frame(out: &mut Vec<u8>, tag: u8, id: u32, number: Option<u64>, data: &[u8]) {
    let number_bytes = number.map_or(0, |number| (number | 1).ilog2() as usize / 7 + 1);
    out.push(tag);
    put_number(out, id.into());
    put_number(out, (number_bytes + data.len()) as u64);
    if let Some(number) = number {
        put_number(out, number);
    }
    out.extend_from_slice(data);
}

impl Command {
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Subscribe { id, revision, target } => put_frame(out, SUBSCRIBE, *id, Some(*revision), target),
            Self::Unsubscribe { id } => put_frame(out, UNSUBSCRIBE, *id, None, b""),
        }
    }
}

impl Frame {
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Opened { id } => put_frame(out, OPENED, *id, None, b""),
            Self::Piece { id, data } => put_frame(out, PIECE, *id, None, data),
            Self::Message { id, revision, data } => put_frame(out, MESSAGE, *id, Some(*revision), data),
            Self::Ended { id, code, status } => put_frame(out, ENDED, *id, Some((*code).into()), status),
            Self::Progress { revision, period_ms } => {
                put_frame(out, PROGRESS, 0, Some(*revision), &period_ms.to_le_bytes());
            }
        }
    }
}

/// Cuts a stream into frames. It holds no memory while no frame is incomplete.
#[derive(Default)]
pub struct FrameReader(BytesMut);

/// Takes the number with which a payload begins.
fn split_number<T: TryFrom<u64>>(payload: &mut Bytes) -> Result<T, Malformed> {
    let mut reader = Reader(payload);
    let number = reader.number()?;
    let length = payload.len() - reader.0.len();
    payload.advance(length);
    Ok(number)
}

impl FrameReader {
    /// Adds received bytes. Take all complete frames before adding more, so that the buffer stays bounded.
    pub fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// The next command; None if it is incomplete.
    pub fn next_command(&mut self) -> Result<Option<Command>, Malformed> {
        let Some((tag, id, mut payload)) = self.split_frame()? else { return Ok(None) };
        Ok(Some(match tag {
            SUBSCRIBE => {
                let revision = split_number(&mut payload)?;
                // Copy the target, which outlives the buffer.
                Command::Subscribe { id, revision, target: Bytes::copy_from_slice(&payload) }
            }
            UNSUBSCRIBE => Command::Unsubscribe { id },
            _ => return Err(UNKNOWN_TYPE),
        }))
    }

    /// The server's next frame; None if it is incomplete.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, Malformed> {
        let Some((tag, id, mut payload)) = self.split_frame()? else { return Ok(None) };
        Ok(Some(match tag {
            OPENED => Frame::Opened { id },
            PIECE => Frame::Piece { id, data: payload },
            MESSAGE => Frame::Message { id, revision: split_number(&mut payload)?, data: payload },
            ENDED => Frame::Ended { id, code: split_number(&mut payload)?, status: payload },
            PROGRESS => {
                let revision = split_number(&mut payload)?;
                Frame::Progress { revision, period_ms: u32::from_le_bytes(Reader(&payload).array()?) }
            }
            _ => return Err(UNKNOWN_TYPE),
        }))
    }

    fn split_frame(&mut self) -> Result<Option<(u8, u32, Bytes)>, Malformed> {
        let mut reader = Reader(&self.0);
        let mut read_header = || Ok((reader.byte()?, reader.number()?, reader.number::<usize>()?));
        let (tag, id, length) = match read_header() {
            Ok(header) => header,
            Err(TRUNCATED) => return Ok(None),
            Err(malformed) => return Err(malformed),
        };
        if length > PAYLOAD_BYTES_MAX {
            return Err(Malformed("a frame is too long"));
        }
        if reader.0.len() < length {
            return Ok(None);
        }
        let header_bytes = self.0.len() - reader.0.len();
        self.0.advance(header_bytes);
        let payload = self.0.split_to(length).freeze();
        if self.0.is_empty() {
            self.0 = BytesMut::new();
        }
        Ok(Some((tag, id, payload)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_any_cut_of_the_stream() {
        let frames = [
            Frame::Opened { id: 0 },
            Frame::Piece { id: 300, data: vec![7; 200].into() },
            Frame::Message { id: u32::MAX, revision: u64::MAX, data: "a".into() },
            Frame::Message { id: 1, revision: 0, data: Bytes::new() },
            Frame::Ended { id: 2, code: 403, status: "{}".into() },
            Frame::Progress { revision: 128, period_ms: 30_000 },
        ];
        let mut stream = Vec::new();
        frames.iter().for_each(|frame| frame.write(&mut stream));
        for size in 1..=stream.len() {
            let (mut reader, mut read) = (FrameReader::default(), Vec::new());
            for chunk in stream.chunks(size) {
                reader.push(chunk);
                read.extend(std::iter::from_fn(|| reader.next_frame().unwrap()));
            }
            assert_eq!((read.as_slice(), reader.0.capacity()), (frames.as_slice(), 0));
        }
    }

    #[test]
    fn a_command_carries_its_target() {
        let target = Target { path: "/api/v1/pods?a=b", headers: vec![("accept", "x")], wants_differences: true };
        let command = Command::Subscribe { id: 3, revision: 9, target: target.encode().unwrap() };
        let (mut stream, mut reader) = (Vec::new(), FrameReader::default());
        command.write(&mut stream);
        reader.push(&stream);
        assert_eq!(reader.next_command(), Ok(Some(command)));
        assert_eq!(Target::decode(&target.encode().unwrap()), Ok(target));
        assert!(Target { path: &"a".repeat(TARGET_BYTES_MAX), ..Target::default() }.encode().is_err());
    }

    #[test]
    fn a_bad_frame_is_refused_before_its_payload_arrives() {
        let too_long: &[u8] = &[SUBSCRIBE, 1, 0xff, 0xff, 0x7f];
        for stream in [too_long, &[OPENED, 1, 0], &[SUBSCRIBE, 1, 0], &[0xff; 12], &[1, 0xff, 0xff, 0xff, 0xff, 0x7f]] {
            let mut reader = FrameReader::default();
            reader.push(stream);
            assert!(reader.next_command().is_err(), "{stream:?}");
        }
    }
}
