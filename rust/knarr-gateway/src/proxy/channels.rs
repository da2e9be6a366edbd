//! The common part of exec and port-forward: WebSocket channels to the client, SPDY streams to the kubelet.
//!
//! The two directions are independent. So a command can write output while it receives input, and neither direction
//! blocks the other.

use bytes::{Bytes, BytesMut};
use futures_util::stream::SplitSink;
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use knarr_stream::channel::{ClientChannelMessage, Protocol, ServerChannelMessage};
use knarr_stream::spdy::{Event, Session, StreamId};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::{self, Message};

use crate::runtime_session::REPLY_TIMEOUT;
use crate::wire::splice::{CLIENT_SILENCE_MAX, READ_BYTES, close_backend, write_and_flush};
use crate::wire::upgrade::{self, Socket};

/// An unsolicited pong is sent after this much output. client-go gives up if it reads no pong for a minute, and the
/// replies to its pings can be queued behind megabytes of output.
const PONG_INTERVAL_BYTES: usize = 64 << 10;
/// Maximum number of events that are buffered until the kubelet has replied to all streams. Some ports may send output
/// before then.
const EARLY_EVENTS_MAX: usize = 256;
/// After a client has left, the relay waits for the kubelet to deliver the remaining input. Meanwhile the relay
/// discards at most this much output.
const DISCARDED_BYTES_MAX: usize = 1 << 20;

/// Maps between SPDY streams and WebSocket channels, for exec or for port-forward.
pub trait Channels {
    /// Forwards the client's data to the kubelet's streams.
    fn feed(&self, session: &mut Session, input: ClientChannelMessage);
    /// Encodes a stream's bytes as a message to the client. None if there is nothing to send yet.
    fn encode_output(&self, stream: StreamId, data: &[u8]) -> Option<ServerChannelMessage>;
    /// The final message to the client.
    fn last(&self) -> Option<ServerChannelMessage> {
        None
    }
    /// Whether the relay closes the streams when the client leaves, and waits for the kubelet to close them too.
    /// Without this wait, the container runtime may see the connection end first, and drop its queued input.
    fn finishes_input(&self) -> bool {
        false
    }
}

pub fn to_message(output: ServerChannelMessage) -> Message {
    match output {
        ServerChannelMessage::Binary(bytes) => Message::Binary(bytes),
        ServerChannelMessage::Text(text) => Message::Text(text.into()),
    }
}

/// Transfers data until the kubelet has closed all streams in `writing`, or one side has disconnected.
///
/// session: the kubelet's session, with its streams opened. greeting: the first message to the client.
pub async fn relay(
    (socket, protocol): (Socket, Protocol),
    (backend, mut session): (Upgraded, Session),
    channels: &(impl Channels + Sync),
    greeting: Vec<ServerChannelMessage>,
    writing: Vec<StreamId>,
) {
    let mut backend = TokioIo::new(backend);
    let first_events = timeout(REPLY_TIMEOUT, open_streams(&mut backend, &mut session)).await.ok().flatten();
    let relay =
        Relay { session: Mutex::new(session), writing: Mutex::new(writing), output_pending: Notify::new(), channels };
    relay.output_pending.notify_one();
    let (to_client, mut from_client) = socket.split();
    let mut client = ClientWriter::new(to_client, protocol);
    let (mut from_kubelet, mut to_kubelet) = tokio::io::split(backend);

    let to_backend = async {
        loop {
            let input = tokio::select! {
                // Wake up to send the session's own frames, such as ping replies.
                () = relay.output_pending.notified() => None,
                next = from_client.next() => match next {
                    Some(Ok(Message::Binary(bytes))) => protocol.decode(&bytes),
                    Some(Ok(Message::Text(text))) => protocol.decode(&Bytes::from(text)),
                    Some(Ok(Message::Close(_)) | Err(_)) | None => break,
                    Some(Ok(_)) => None,
                },
            };
            // Ignore errors: the other direction delivers the rest of the output, and then ends the relay.
            let _ = write_and_flush(&mut to_kubelet, &relay.encode_input(input)).await;
        }
    };
    let from_backend = async {
        for output in greeting {
            client.send(output).await?;
        }
        if let Some(events) = first_events {
            relay.copy_output(events, &mut from_kubelet, &mut client).await?;
        }
        if let Some(output) = channels.last() {
            client.send(output).await?;
        }
        client.sink.send(upgrade::close_message()).await
    };
    let has_client_closed = tokio::select! {
        () = to_backend => true,
        // An error means that the client has disconnected.
        _ = from_backend => false,
    };
    let mut backend = from_kubelet.unsplit(to_kubelet);
    let end_backend = async {
        if has_client_closed && channels.finishes_input() {
            // Ignore a timeout: the connection is closed below in either case.
            let _ = timeout(CLIENT_SILENCE_MAX, relay.finish_input(&mut backend)).await;
        }
        close_backend(backend).await;
    };
    tokio::join!(end_backend, upgrade::flush_and_close(client.sink, from_client));
}

/// Opens the session's streams, and returns the events up to the kubelet's last reply. None if the kubelet has
/// disconnected. The replies are read even if the client leaves, because a container runtime blocks forever if it
/// cannot send a reply.
async fn open_streams(backend: &mut TokioIo<Upgraded>, session: &mut Session) -> Option<Vec<Event>> {
    let stream_count = session.open_stream_count();
    write_and_flush(backend, &session.take_output()).await.ok()?;
    let is_answer = |event: &&Event| matches!(event, Event::Reply { .. } | Event::Reset { .. });
    let mut events = Vec::new();
    let mut buffer = vec![0; READ_BYTES];
    while events.iter().filter(is_answer).count() < stream_count && events.len() < EARLY_EVENTS_MAX {
        let count = backend.read(&mut buffer).await.ok().filter(|count| *count > 0)?;
        events.extend(session.receive(&buffer[..count]).ok()?);
    }
    Some(events)
}

struct Relay<'a, C> {
    session: Mutex<Session>,
    /// The streams that the kubelet has not closed yet.
    writing: Mutex<Vec<StreamId>>,
    output_pending: Notify,
    channels: &'a C,
}

impl<C: Channels> Relay<'_, C> {
    /// The bytes for the kubelet: the client's input, and the session's own frames.
    fn encode_input(&self, input: Option<ClientChannelMessage>) -> Bytes {
        let mut session = self.session.lock();
        if let Some(input) = input {
            self.channels.feed(&mut session, input);
        }
        session.take_output()
    }

    /// Sends `events` and all later output to the client, until the kubelet has closed all streams in `writing` or has
    /// disconnected.
    async fn copy_output(
        &self,
        mut events: Vec<Event>,
        kubelet: &mut (impl AsyncRead + Unpin),
        client: &mut ClientWriter,
    ) -> tungstenite::Result<()> {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        loop {
            self.note_closed_streams(&events);
            for event in events {
                if let Event::Data { stream, data } = event
                    && let Some(output) = self.channels.encode_output(stream, &data)
                {
                    client.send(output).await?;
                }
            }
            let Some(received) = self.read_events(kubelet, &mut buffer).await else { return Ok(()) };
            events = received;
        }
    }

    /// Ends the input of all open streams, and waits until the kubelet has closed them too.
    async fn finish_input(&self, kubelet: &mut (impl AsyncRead + AsyncWrite + Unpin)) {
        self.writing.lock().iter().for_each(|stream| self.session.lock().finish(*stream));
        if write_and_flush(kubelet, &self.encode_input(None)).await.is_err() {
            return;
        }
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let mut discarded = 0;
        while discarded < DISCARDED_BYTES_MAX
            && let Some(events) = self.read_events(kubelet, &mut buffer).await
        {
            self.note_closed_streams(&events);
            discarded += buffer.len();
        }
    }

    fn note_closed_streams(&self, events: &[Event]) {
        for event in events {
            if let Event::Fin { stream } | Event::Reset { stream, .. } = event {
                self.writing.lock().retain(|open| open != stream);
            }
        }
    }

    /// Reads the kubelet's next events. None if the kubelet has closed all streams in `writing`, or has disconnected.
    async fn read_events(&self, kubelet: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut) -> Option<Vec<Event>> {
        if self.writing.lock().is_empty() {
            return None;
        }
        buffer.clear();
        kubelet.read_buf(buffer).await.ok().filter(|count| *count > 0)?;
        self.receive(buffer)
    }

    fn receive(&self, bytes: &[u8]) -> Option<Vec<Event>> {
        let mut session = self.session.lock();
        let events = session.receive(bytes).ok();
        if session.output_len() > 0 {
            self.output_pending.notify_one();
        }
        events
    }
}

/// Sends messages to the client, with unsolicited pongs in between (RFC 6455, 5.5.3). The pongs are meant for
/// client-go, which always uses v5. So only v5 clients get them.
struct ClientWriter {
    sink: SplitSink<Socket, Message>,
    wants_pongs: bool,
    bytes_since_pong: usize,
}

impl ClientWriter {
    fn new(sink: SplitSink<Socket, Message>, protocol: Protocol) -> Self {
        let wants_pongs = protocol == Protocol::V5;
        Self { sink, wants_pongs, bytes_since_pong: 0 }
    }

    async fn send(&mut self, output: ServerChannelMessage) -> tungstenite::Result<()> {
        let message = to_message(output);
        self.bytes_since_pong += message.len();
        self.sink.send(message).await?;
        if self.wants_pongs && self.bytes_since_pong >= PONG_INTERVAL_BYTES {
            self.bytes_since_pong = 0;
            self.sink.send(Message::Pong(Bytes::new())).await?;
        }
        Ok(())
    }
}
