//! A SPDY session has the same events however its input is split, and writes only what a peer can read. The WebSocket
//! channels get the same bytes.

use bytes::Bytes;
use knarr_stream::channel::{ClientChannelMessage, Protocol, ServerChannelMessage};
use knarr_stream::spdy::{Error, Event, Headers, Role, STREAMS_MAX, Session};

/// The first byte chooses the role and the size of the pieces; the rest is what the peer sends.
pub fn run(data: &[u8]) {
    let Some((&choice, bytes)) = data.split_first() else { return };
    let role = if choice & 1 == 0 { Role::Server } else { Role::Client };
    let whole = receive(role, std::iter::once(bytes));
    assert_eq!(whole, receive(role, bytes.chunks(usize::from(choice >> 1) + 1)));
    if let Ok((_, output)) = whole {
        Session::new(if role == Role::Server { Role::Client } else { Role::Server }).receive(&output).unwrap();
    }
    for protocol in [Protocol::V5, Protocol::V4, Protocol::V4Base64] {
        let Some(ClientChannelMessage::Data(channel, data)) = protocol.decode(&Bytes::copy_from_slice(bytes)) else {
            continue;
        };
        let message = match protocol.encode(channel, &data) {
            ServerChannelMessage::Binary(message) => message,
            ServerChannelMessage::Text(message) => message.into(),
        };
        assert_eq!(protocol.decode(&message), Some(ClientChannelMessage::Data(channel, data)));
    }
}

/// The events, with adjacent data of a stream joined, and what the session sends.
fn receive<'a>(role: Role, pieces: impl Iterator<Item = &'a [u8]>) -> Result<(Vec<Event>, Bytes), Error> {
    let mut session = Session::new(role);
    if role == Role::Client {
        session.open(&Headers::from([("streamtype", "error")]));
    }
    let mut events = Vec::new();
    for piece in pieces {
        for event in session.receive(piece)? {
            match (events.last_mut(), event) {
                (Some(Event::Data { stream: last, data: before }), Event::Data { stream, data }) if *last == stream => {
                    *before = [&before[..], &data].concat().into();
                }
                (_, event) => events.push(event),
            }
        }
        assert!(session.open_stream_count() <= STREAMS_MAX);
    }
    Ok((events, session.take_output()))
}

pub fn seeds() -> Vec<Vec<u8>> {
    let recorded = |sender: &str| -> Vec<u8> {
        let lines = include_str!("../../../rust/knarr-stream/testdata/spdystream.txt").lines();
        let hex: String = lines.filter_map(|line| line.strip_prefix(sender)).collect();
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    // A SYN_STREAM whose header block is stored, not compressed, so that mutations reach the names and values.
    let stored =
        b"\x80\x03\0\x01\0\0\0\x1f\0\0\0\x01\0\0\0\0\0\0\x78\x01\0\x0e\0\xf1\xff\0\0\0\x01\0\0\0\x01a\0\0\0\x01b";
    [(6, recorded("client ")), (7, recorded("server ")), (0, stored.to_vec()), (0, b"0aGk=".to_vec())]
        .map(|(choice, bytes)| [vec![choice], bytes].concat())
        .into()
}
