//! The common part of exec and port-forward: WebSocket channels to the client, SPDY streams to the kubelet.
//!
//! The two directions are independent, so a command that writes output while it receives input blocks neither.

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use knarr_stream::channel::{ClientChannelMessage, Protocol, ServerChannelMessage};
use knarr_stream::spdy::{Event, Session, StreamId};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio_tungstenite::tungstenite::Message;

use crate::wire::upgrade::{self, Socket};

/// Bytes read from the kubelet at once.
const READ_BYTES: usize = 64 << 10;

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
}

pub fn to_message(output: ServerChannelMessage) -> Message {
    match output {
        ServerChannelMessage::Binary(bytes) => Message::Binary(bytes),
        ServerChannelMessage::Text(text) => Message::Text(text.into()),
    }
}

/// Writes all bytes and flushes, because TLS may otherwise leave some of them in its buffer.
pub async fn write_and_flush(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> std::io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Transfers data until the kubelet has closed all of `writing`, or one side has disconnected.
///
/// session: the kubelet's, with its streams opened. greeting: the first message to the client.
pub async fn relay(
    (socket, protocol): (Socket, Protocol),
    (backend, session): (Upgraded, Session),
    channels: &(impl Channels + Sync),
    greeting: Vec<ServerChannelMessage>,
    mut writing: Vec<StreamId>,
) {
    let session = Mutex::new(session);
    let output_pending = Notify::new();
    output_pending.notify_one();
    let (mut to_client, mut from_client) = socket.split();
    let (mut from_kubelet, mut to_kubelet) = tokio::io::split(TokioIo::new(backend));

    let to_backend = async {
        loop {
            let input = tokio::select! {
                // Wake up to send the session's own frames, such as stream openings and ping replies.
                () = output_pending.notified() => None,
                next = from_client.next() => match next {
                    Some(Ok(Message::Binary(bytes))) => protocol.decode(&bytes),
                    Some(Ok(Message::Text(text))) => protocol.decode(&Bytes::from(text)),
                    Some(Ok(Message::Close(_)) | Err(_)) | None => break,
                    Some(Ok(_)) => None,
                },
            };
            let output = {
                let mut session = session.lock();
                if let Some(input) = input {
                    channels.feed(&mut session, input);
                }
                session.take_output()
            };
            if !output.is_empty() && write_and_flush(&mut to_kubelet, &output).await.is_err() {
                // After a write error, let the other direction drain the kubelet's output and end the relay.
                std::future::pending::<()>().await;
            }
        }
    };
    let from_backend = async {
        for output in greeting {
            if to_client.send(to_message(output)).await.is_err() {
                return;
            }
        }
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        'read: while !writing.is_empty() {
            buffer.clear();
            match from_kubelet.read_buf(&mut buffer).await {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
            let (events, has_output) = {
                let mut session = session.lock();
                let events = session.receive(&buffer);
                (events, session.output_len() > 0)
            };
            if has_output {
                output_pending.notify_one();
            }
            let Ok(events) = events else { break };
            for event in events {
                match event {
                    Event::Data { stream, data } => {
                        let Some(output) = channels.encode_output(stream, &data) else { continue };
                        if to_client.send(to_message(output)).await.is_err() {
                            break 'read;
                        }
                    }
                    Event::Fin { stream } | Event::Reset { stream, .. } => writing.retain(|open| *open != stream),
                    _ => {}
                }
            }
        }
        // Ignore send errors: the client may have disconnected.
        if let Some(output) = channels.last() {
            let _ = to_client.send(to_message(output)).await;
        }
        let _ = to_client.send(upgrade::close_message()).await;
    };
    tokio::select! {
        () = to_backend => {}
        () = from_backend => {}
    }
    upgrade::flush_and_close(to_client, from_client).await;
}
