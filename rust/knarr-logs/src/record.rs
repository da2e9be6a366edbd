//! Parses one record of a log file. A line consists of several records if it is long, or if a rotation split it.
//!
//! ```text
//! 2026-11-23T20:15:00.123456789Z stdout F text                        CRI; P instead of F: the line goes on
//! {"log":"text\n","stream":"stdout","time":"2026-11-23T20:15:00.1Z"}  Docker; without \n: the line goes on
//! ```

use std::borrow::Cow;

use knarr_value::time::Timestamp;
use memchr::memchr;
use serde::{Deserialize, Serialize};

use crate::line::{NANOS_PER_SECOND, Stream};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Format {
    /// Records of a CRI runtime or of Docker.
    Container,
    /// Whole lines, which may begin with their time.
    Plain,
}

pub(crate) struct Record<'a> {
    pub time: i64,
    pub stream: Stream,
    pub partial: bool,
    pub text: Cow<'a, [u8]>,
}

#[derive(Deserialize)]
struct DockerRecord<'a> {
    log: String,
    stream: &'a str,
    time: &'a str,
}

/// The length of `2026-11-23T20:15:00`.
const SECOND_BYTES: usize = 19;

/// Parses records. It caches the last timestamp up to its whole second, so for most records it parses only the
/// fractional seconds.
#[derive(Default)]
pub(crate) struct Parser {
    second_and_zone: Vec<u8>,
    second: i64,
}

impl Parser {
    /// Parses a CRI or Docker record. Returns None if it is in neither format.
    pub fn parse_container<'a>(&mut self, bytes: &'a [u8]) -> Option<Record<'a>> {
        if bytes.first() == Some(&b'{') {
            return self.parse_docker(bytes);
        }
        let (time, rest) = split_word(bytes);
        let (stream, rest) = split_word(rest);
        let (tags, text) = split_word(rest);
        let partial = *tags.first()? == b'P';
        Some(Record { time: self.parse_time(time)?, stream: parse_stream(stream)?, partial, text: text.into() })
    }

    fn parse_docker(&mut self, bytes: &[u8]) -> Option<Record<'static>> {
        let record: DockerRecord<'_> = serde_json::from_slice(bytes).ok()?;
        let mut text = record.log.into_bytes();
        let partial = text.pop_if(|last| *last == b'\n').is_none();
        let (time, stream) = (self.parse_time(record.time.as_bytes())?, parse_stream(record.stream.as_bytes())?);
        memchr(b'\n', &text).is_none().then(|| Record { time, stream, partial, text: text.into() })
    }

    /// Parses a line of knarr's or containerd's own log. A line without a timestamp gets the previous line's time if it
    /// is indented, as in a traceback. Otherwise it gets the file's modification time.
    pub fn parse_plain<'a>(&mut self, bytes: &'a [u8], before: i64, modified: i64) -> Record<'a> {
        let first = split_word(bytes).0;
        let stamp = first.strip_circumfix(b"time=\"", b"\"").unwrap_or(first);
        let time = self.parse_time(stamp).unwrap_or(if first.is_empty() && before > 0 { before } else { modified });
        Record { time, stream: Stream::Stderr, partial: false, text: bytes.into() }
    }

    fn parse_time(&mut self, text: &[u8]) -> Option<i64> {
        let (second, rest) = text.split_at_checked(SECOND_BYTES)?;
        let rest = rest.trim_prefix(b".");
        let (fraction, zone) = rest.split_at(rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        if self.second_and_zone.split_at_checked(SECOND_BYTES) != Some((second, zone)) {
            let whole = [second, zone].concat();
            self.second = Timestamp::parse(str::from_utf8(&whole).ok()?).ok()?.seconds;
            self.second_and_zone = whole;
        }
        let nanos = (0..9).fold(0, |sum, at| sum * 10 + fraction.get(at).map_or(0, |digit| i64::from(digit - b'0')));
        self.second.checked_mul(NANOS_PER_SECOND)?.checked_add(nanos)
    }
}

fn split_word(bytes: &[u8]) -> (&[u8], &[u8]) {
    memchr(b' ', bytes).map_or((bytes, &[]), |at| (&bytes[..at], &bytes[at + 1..]))
}

fn parse_stream(name: &[u8]) -> Option<Stream> {
    match name {
        b"stdout" => Some(Stream::Stdout),
        b"stderr" => Some(Stream::Stderr),
        _ => None,
    }
}
