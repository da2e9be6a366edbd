//! A request in the Forward mode of Fluentd's protocol, in MessagePack: `[tag, [[time, record], ...], options]`.

use std::collections::HashMap;
use std::sync::Arc;

use super::{NumberedLine, as_utf8, kubernetes_fields};
use crate::line::{NANOS_PER_SECOND, Source};

const TRUE: u8 = 0xc3;
/// The MessagePack header of Fluentd's EventTime: extension type 0, with eight bytes for seconds and nanoseconds.
const EVENT_TIME: [u8; 2] = [0xd7, 0];

pub(super) fn encode<'a>(tag: &str, id: &str, lines: impl ExactSizeIterator<Item = NumberedLine<'a>>) -> Vec<u8> {
    let (mut out, mut sources) = (MessagePackWriter::default(), HashMap::new());
    out.array(3).text(tag).array(lines.len());
    for (source, _, line) in lines {
        let seconds = u32::try_from(line.time.max(0) / NANOS_PER_SECOND).unwrap_or(u32::MAX);
        let nanos = line.time.rem_euclid(NANOS_PER_SECOND) as u32;
        out.array(2).bytes(&EVENT_TIME).bytes(&seconds.to_be_bytes()).bytes(&nanos.to_be_bytes());
        let (text, base64) = as_utf8(line.text);
        let is_own = !source.component.is_empty();
        out.map(3 + usize::from(is_own) + usize::from(base64.is_some()) + usize::from(line.truncated));
        out.text("log").text(&text).text("stream").text(line.stream.name());
        out.text("kubernetes")
            .bytes(sources.entry(Arc::as_ptr(source)).or_insert_with(|| encode_kubernetes_metadata(source)));
        if is_own {
            out.text("knarr.component").text(&source.component);
        }
        if let Some(base64) = base64 {
            out.text("knarr.base64").text(&base64);
        }
        if line.truncated {
            out.text("knarr.truncated").bytes(&[TRUE]);
        }
    }
    out.map(1).text("chunk").text(id);
    out.0
}

fn encode_kubernetes_metadata(source: &Source) -> Vec<u8> {
    let mut out = MessagePackWriter::default();
    out.map(kubernetes_fields(source).count() + usize::from(!source.labels.is_empty()));
    for (key, value) in kubernetes_fields(source) {
        out.text(key).text(value);
    }
    if !source.labels.is_empty() {
        out.text("labels").map(source.labels.len());
        for (key, value) in source.labels.iter() {
            out.text(key).text(value);
        }
    }
    out.0
}

#[derive(Default)]
struct MessagePackWriter(Vec<u8>);

impl MessagePackWriter {
    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn array(&mut self, length: usize) -> &mut Self {
        self.header(length, (0x90, 15), 0xdc)
    }

    fn map(&mut self, length: usize) -> &mut Self {
        self.header(length, (0x80, 15), 0xde)
    }

    fn text(&mut self, text: &str) -> &mut Self {
        self.header(text.len(), (0xa0, 31), 0xda).bytes(text.as_bytes())
    }

    /// Writes a type marker and a length. A length up to `short.1` is embedded in the marker `short.0`. `long` is the
    /// marker for 16-bit lengths, and `long + 1` the marker for 32-bit lengths.
    fn header(&mut self, length: usize, short: (u8, usize), long: u8) -> &mut Self {
        if length <= short.1 {
            self.bytes(&[short.0 | length as u8])
        } else if let Ok(length) = u16::try_from(length) {
            self.bytes(&[long]).bytes(&length.to_be_bytes())
        } else {
            self.bytes(&[long + 1]).bytes(&(length as u32).to_be_bytes())
        }
    }
}
