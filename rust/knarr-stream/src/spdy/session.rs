//! One SPDY connection: its streams with their half-closed states, pings, and its end.

use bytes::{Bytes, BytesMut};
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::frame::{self, Decoder, Deflater, Error, Frame, Headers, Inflater};
use super::{DATA_FRAME_BYTES_MAX, RESET_INVALID_STREAM, RESET_REFUSED_STREAM, STREAMS_MAX};

/// A stream's number: odd if the client opened it, even if the server did.
pub type StreamId = u32;

/// Which side of the connection this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

/// What a peer did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The peer opened a stream; respond with [`Session::reply`] or [`Session::reset`].
    Open { stream: StreamId, headers: Headers },
    /// The peer accepted a stream that was opened here.
    Reply { stream: StreamId, headers: Headers },
    /// Later headers of a stream.
    Headers { stream: StreamId, headers: Headers },
    /// Data of a stream: a frame's whole payload or a part of it, in order.
    Data { stream: StreamId, data: Bytes },
    /// The peer has finished sending on this stream.
    Fin { stream: StreamId },
    /// The peer reset the stream; both directions are closed.
    Reset { stream: StreamId, status: u32 },
    /// The response to [`Session::ping`].
    Pong { id: u32 },
    /// The peer no longer opens or accepts streams.
    GoAway { last: StreamId, status: u32 },
}

#[derive(Clone, Copy, Debug, Default)]
struct StreamState {
    sent_fin: bool,
    received_fin: bool,
}

/// The state of one connection. Pass it the received bytes, and send the bytes from [`Session::take_output`].
pub struct Session {
    role: Role,
    decoder: Decoder,
    inflater: Inflater,
    deflater: Deflater,
    streams: HashMap<StreamId, StreamState, FixedState>,
    next_stream: StreamId,
    last_peer_stream: StreamId,
    next_ping: u32,
    output: BytesMut,
}

impl Session {
    pub fn new(role: Role) -> Self {
        let first = if role == Role::Client { 1 } else { 2 };
        Self {
            role,
            decoder: Decoder::default(),
            inflater: Inflater::new(),
            deflater: Deflater::new(),
            streams: HashMap::default(),
            next_stream: first,
            last_peer_stream: 0,
            next_ping: first,
            output: BytesMut::new(),
        }
    }

    /// Processes received bytes and returns events. After an error the connection must be closed.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<Vec<Event>, Error> {
        self.decoder.feed(bytes);
        let mut events = Vec::new();
        while let Some(frame) = self.decoder.next()? {
            match frame {
                Frame::Data { stream, fin, part } => self.handle_data(stream, fin, part, &mut events),
                Frame::Control { kind, flags, payload } => self.handle_control(kind, flags, payload, &mut events)?,
            }
        }
        Ok(events)
    }

    /// Removes and returns the bytes that are waiting to be sent, which may be none.
    pub fn take_output(&mut self) -> Bytes {
        self.output.split().freeze()
    }

    /// The number of bytes waiting in [`Session::take_output`].
    pub fn output_len(&self) -> usize {
        self.output.len()
    }

    /// Opens a stream. None after two billion streams, when the ids are used up.
    pub fn open(&mut self, headers: &Headers) -> Option<StreamId> {
        let stream = self.next_stream;
        if stream > 0x7fff_ffff {
            return None;
        }
        self.next_stream += 2;
        self.streams.insert(stream, StreamState::default());
        let block = self.deflater.compress_headers(headers);
        // The zeros are the associated stream, the priority and the slot.
        let payload = [&stream.to_be_bytes()[..], &[0; 6], &block].concat();
        frame::put_control(&mut self.output, frame::SYN_STREAM, 0, &payload);
        Some(stream)
    }

    /// Accepts a stream that the peer opened.
    pub fn reply(&mut self, stream: StreamId, headers: &Headers) {
        let block = self.deflater.compress_headers(headers);
        let payload = [&stream.to_be_bytes()[..], &block].concat();
        frame::put_control(&mut self.output, frame::SYN_REPLY, 0, &payload);
    }

    /// Sends bytes, split into frames. If the stream is already closed for sending, drops the bytes and returns false.
    pub fn send_data(&mut self, stream: StreamId, bytes: &[u8]) -> bool {
        if self.streams.get(&stream).is_none_or(|halves| halves.sent_fin) {
            return false;
        }
        for part in bytes.chunks(DATA_FRAME_BYTES_MAX) {
            frame::put_data(&mut self.output, stream, false, part);
        }
        true
    }

    /// Closes the stream for sending. The peer sees the end of the stream, and may continue to send.
    pub fn finish(&mut self, stream: StreamId) {
        if let Some(halves) = self.streams.get_mut(&stream)
            && !halves.sent_fin
        {
            halves.sent_fin = true;
            frame::put_data(&mut self.output, stream, true, &[]);
            self.remove_if_closed(stream);
        }
    }

    /// Resets a stream, in both directions.
    pub fn reset(&mut self, stream: StreamId, status: u32) {
        self.streams.remove(&stream);
        self.put_reset(stream, status);
    }

    /// Sends a ping to the peer; [`Event::Pong`] contains the returned id.
    pub fn ping(&mut self) -> u32 {
        let id = self.next_ping;
        self.next_ping = self.next_ping.wrapping_add(2);
        frame::put_control(&mut self.output, frame::PING, 0, &id.to_be_bytes());
        id
    }

    /// The number of streams with at least one open direction.
    pub fn open_stream_count(&self) -> usize {
        self.streams.len()
    }

    fn put_reset(&mut self, stream: StreamId, status: u32) {
        let payload = [stream, status].map(u32::to_be_bytes);
        frame::put_control(&mut self.output, frame::RST_STREAM, 0, payload.as_flattened());
    }

    fn remove_if_closed(&mut self, stream: StreamId) {
        if self.streams.get(&stream).is_some_and(|halves| halves.sent_fin && halves.received_fin) {
            self.streams.remove(&stream);
        }
    }

    fn handle_fin(&mut self, stream: StreamId, events: &mut Vec<Event>) {
        if let Some(halves) = self.streams.get_mut(&stream) {
            halves.received_fin = true;
            events.push(Event::Fin { stream });
            self.remove_if_closed(stream);
        }
    }

    fn handle_data(&mut self, stream: StreamId, fin: bool, part: Bytes, events: &mut Vec<Event>) {
        // Data may still arrive after this side has reset a stream. Drop that data, as spdystream does.
        if self.streams.get(&stream).is_none_or(|halves| halves.received_fin) {
            return;
        }
        if !part.is_empty() {
            events.push(Event::Data { stream, data: part });
        }
        if fin {
            self.handle_fin(stream, events);
        }
    }

    fn handle_control(
        &mut self,
        kind: u16,
        flags: u8,
        mut payload: Bytes,
        events: &mut Vec<Event>,
    ) -> Result<(), Error> {
        let fin = flags & frame::FLAG_FIN != 0;
        match kind {
            frame::SYN_STREAM => {
                let stream = frame::take_u32(&mut payload)? & 0x7fff_ffff;
                frame::take_u32(&mut payload)?;
                if payload.len() < 2 {
                    return Err(Error::Truncated);
                }
                // Decompress first, because even the headers of a refused stream change the shared compression state.
                let headers = self.inflater.decompress_headers(&payload[2..])?;
                let parity = if self.role == Role::Client { 0 } else { 1 };
                if stream % 2 != parity || stream <= self.last_peer_stream {
                    return Err(Error::StreamId(stream));
                }
                self.last_peer_stream = stream;
                if self.streams.len() >= STREAMS_MAX {
                    self.put_reset(stream, RESET_REFUSED_STREAM);
                    return Ok(());
                }
                let sent_fin = flags & frame::FLAG_UNIDIRECTIONAL != 0;
                self.streams.insert(stream, StreamState { sent_fin, received_fin: false });
                events.push(Event::Open { stream, headers });
                if fin {
                    self.handle_fin(stream, events);
                }
            }
            frame::SYN_REPLY | frame::HEADERS => {
                let stream = frame::take_u32(&mut payload)? & 0x7fff_ffff;
                let headers = self.inflater.decompress_headers(&payload)?;
                if !self.streams.contains_key(&stream) {
                    self.put_reset(stream, RESET_INVALID_STREAM);
                    return Ok(());
                }
                events.push(match kind {
                    frame::SYN_REPLY => Event::Reply { stream, headers },
                    _ => Event::Headers { stream, headers },
                });
                if fin {
                    self.handle_fin(stream, events);
                }
            }
            frame::RST_STREAM => {
                let stream = frame::take_u32(&mut payload)? & 0x7fff_ffff;
                let status = frame::take_u32(&mut payload)?;
                if self.streams.remove(&stream).is_some() {
                    events.push(Event::Reset { stream, status });
                }
            }
            frame::PING => {
                let id = frame::take_u32(&mut payload)?;
                let own = if self.role == Role::Client { 1 } else { 0 };
                if id % 2 == own {
                    events.push(Event::Pong { id });
                } else {
                    frame::put_control(&mut self.output, frame::PING, 0, &id.to_be_bytes());
                }
            }
            frame::GOAWAY => {
                let last = frame::take_u32(&mut payload)? & 0x7fff_ffff;
                let status = frame::take_u32(&mut payload)?;
                events.push(Event::GoAway { last, status });
            }
            // SETTINGS, WINDOW_UPDATE and unknown frames are ignored; see the module's description.
            _ => {}
        }
        Ok(())
    }
}
