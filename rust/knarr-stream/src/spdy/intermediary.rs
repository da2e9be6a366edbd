//! Passes a client's frames on to a CRI runtime, and holds back the frames that would harm the runtime.
//!
//! The runtimes' SPDY library has two faults that a client can trigger by its timing alone:
//!
//! - It stops writing when it reads the end of the connection or GOAWAY. If it has not yet sent its reply to a new
//!   stream, the runtime waits forever for that reply to go out, and an attached container blocks on its output. So the
//!   end of the connection is passed on only after the runtime has replied to every stream.
//! - It closes its socket as soon as it has written the last output. A ping that arrives then resets the connection,
//!   which discards the unsent output. So pings wait until the runtime's output has been read.
//!
//! Header blocks stay compressed. Source: moby/spdystream 0.5, `Serve`, `SendReply` and `shutdown`.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::frame::{self, Decoder, Error, Frame};
use super::{STREAMS_MAX, StreamId};

/// Room for a hundred pings. Clients wait for each response before they send the next.
const HELD_PING_BYTES_MAX: usize = 1_200;

#[derive(Debug, Default)]
pub struct Intermediary {
    from_client: Decoder,
    from_runtime: Decoder,
    unanswered: BTreeSet<StreamId>,
    held_pings: BytesMut,
    has_client_left: bool,
}

impl Intermediary {
    /// Processes the client's bytes, and returns the whole frames to send to the runtime now.
    pub fn receive_from_client(&mut self, bytes: &[u8]) -> Result<Bytes, Error> {
        self.from_client.feed(bytes);
        let mut output = BytesMut::new();
        while !self.has_client_left
            && let Some(next) = self.from_client.next()?
        {
            match next {
                Frame::Data { stream, fin, part } => frame::put_data(&mut output, stream, fin, &part),
                Frame::Control { kind: frame::GOAWAY, .. } => self.has_client_left = true,
                Frame::Control { kind: frame::PING, flags, payload } => {
                    if self.held_pings.len() + payload.len() < HELD_PING_BYTES_MAX {
                        frame::put_control(&mut self.held_pings, frame::PING, flags, &payload);
                    }
                }
                Frame::Control { kind, flags, payload } => {
                    frame::put_control(&mut output, kind, flags, &payload);
                    if kind == frame::SYN_STREAM && self.unanswered.len() < STREAMS_MAX {
                        self.unanswered.insert(stream_of(payload)?);
                    }
                }
            }
        }
        Ok(output.freeze())
    }

    /// Scans the runtime's output, and records which streams got a reply. The caller sends `bytes` to the client
    /// unchanged.
    pub fn observe_runtime(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.from_runtime.feed(bytes);
        while let Some(next) = self.from_runtime.next()? {
            if let Frame::Control { kind: frame::SYN_REPLY | frame::RST_STREAM, payload, .. } = next {
                self.unanswered.remove(&stream_of(payload)?);
            }
        }
        Ok(())
    }

    /// Whether the client has sent GOAWAY, which counts as the end of its connection.
    pub fn has_client_left(&self) -> bool {
        self.has_client_left
    }

    /// Whether the runtime still has to reply to a stream. If so, the connection to the runtime must stay open.
    pub fn awaits_replies(&self) -> bool {
        !self.unanswered.is_empty()
    }

    pub fn holds_pings(&self) -> bool {
        !self.held_pings.is_empty()
    }

    /// Removes and returns the client's pings. Send them only while the runtime has no output.
    pub fn take_pings(&mut self) -> Bytes {
        self.held_pings.split().freeze()
    }
}

fn stream_of(mut payload: Bytes) -> Result<StreamId, Error> {
    Ok(frame::take_u32(&mut payload)? & 0x7fff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spdy::{Event, Headers, RESET_REFUSED_STREAM, Role, Session};

    /// Sends the bytes one by one, and returns what the runtime sees.
    fn pass(between: &mut Intermediary, bytes: &[u8], runtime: &mut Session) -> Vec<Event> {
        let forwarded = bytes.chunks(1).flat_map(|byte| between.receive_from_client(byte).expect("valid"));
        runtime.receive(&forwarded.collect::<Vec<u8>>()).expect("whole frames")
    }

    #[test]
    fn the_end_waits_until_each_stream_is_accepted_or_refused() {
        let (mut client, mut runtime) = (Session::new(Role::Client), Session::new(Role::Server));
        let mut between = Intermediary::default();
        let [first, second] = [(); 2].map(|()| client.open(&Headers::default()).expect("an id"));
        let mut sent = BytesMut::from(client.take_output());
        frame::put_control(&mut sent, frame::GOAWAY, 0, &[0; 8]);

        let events = pass(&mut between, &sent, &mut runtime);
        assert!(matches!(events[..], [Event::Open { .. }, Event::Open { .. }]), "{events:?}");
        assert!(between.has_client_left());

        runtime.reply(first, &Headers::default());
        between.observe_runtime(&runtime.take_output()).expect("valid");
        assert!(between.awaits_replies());
        runtime.reset(second, RESET_REFUSED_STREAM);
        between.observe_runtime(&runtime.take_output()).expect("valid");
        assert!(!between.awaits_replies());
    }

    #[test]
    fn data_overtakes_a_ping() {
        let (mut client, mut runtime) = (Session::new(Role::Client), Session::new(Role::Server));
        let mut between = Intermediary::default();
        let stream = client.open(&Headers::default()).expect("an id");
        let id = client.ping();
        client.send_data(stream, b"x");
        client.finish(stream);

        let events = pass(&mut between, &client.take_output(), &mut runtime);
        assert_eq!(events[1..], [Event::Data { stream, data: Bytes::from_static(b"x") }, Event::Fin { stream }]);
        assert_eq!(runtime.output_len(), 0);

        runtime.receive(&between.take_pings()).expect("a ping");
        assert_eq!(client.receive(&runtime.take_output()), Ok(vec![Event::Pong { id }]));
        assert!(!between.holds_pings());
    }
}
