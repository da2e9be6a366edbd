//! WebSockets for exec, attach and port-forward (`v5.channel.k8s.io` and `v4.channel.k8s.io`).

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use http::header::{CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::{Method, StatusCode, request};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::sync::Mutex;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::Error;
use crate::dial::Body;

/// The timeout of the WebSocket handshake. It is long, because the server first waits for the node, which may be busy.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(150);
/// `v5.channel.k8s.io`: closes the channel whose number is in the next byte.
const CLOSE: u8 = 255;

type WebSocket = WebSocketStream<TokioIo<Upgraded>>;

/// A WebSocket that multiplexes numbered channels, for exec, attach and port-forward.
pub struct Socket {
    /// The subprotocol that the server chose.
    pub protocol: String,
    sink: Mutex<SplitSink<WebSocket, Message>>,
    stream: Mutex<SplitStream<WebSocket>>,
}

impl Socket {
    pub(crate) async fn open(
        mut sender: SendRequest<Body>,
        request: request::Builder,
        protocols: &str,
        path: &str,
    ) -> Result<Self, Error> {
        let lost = |error| Error::broken(&Method::GET, path, &error);
        // The WebSocket key need not be secret. It only prevents a cache from answering instead of the server.
        let random = u128::from(RandomState::new().hash_one(1)) << 64 | u128::from(RandomState::new().hash_one(2));
        let request = request
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, "13")
            .header(SEC_WEBSOCKET_KEY, STANDARD.encode(random.to_ne_bytes()))
            .header(SEC_WEBSOCKET_PROTOCOL, protocols)
            .body(Body::Left(Full::default()))
            .map_err(|error| Error::Config(error.to_string()))?;
        let late = |_| Error::timeout(&Method::GET, path, RESPONSE_TIMEOUT);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, sender.send_request(request)).await.map_err(late)?;
        let response = response.map_err(lost)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let code = response.status().as_u16();
            let body = response.into_body().collect().await.map_err(lost)?.to_bytes().to_vec();
            return Err(Error::Refused { code, body });
        }
        let chosen = response.headers().get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
        let protocol = chosen.unwrap_or_default().to_owned();
        let upgraded = hyper::upgrade::on(response).await.map_err(lost)?;
        let transport = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await;
        let (sink, stream) = transport.split();
        Ok(Self { protocol, sink: Mutex::new(sink), stream: Mutex::new(stream) })
    }

    /// Sends bytes on a channel. Errors: the connection is closed.
    pub async fn send(&self, channel: u8, data: &[u8]) -> Result<(), Error> {
        let message = [&[channel], data].concat();
        let sent = self.sink.lock().await.send(Message::Binary(message.into())).await;
        sent.map_err(|error| Error::Broken(format!("the stream has ended: {error}")))
    }

    /// Closes a channel for sending. Returns false if the protocol does not support this (before v5).
    pub async fn close_channel(&self, channel: u8) -> Result<bool, Error> {
        if !self.protocol.starts_with("v5.") {
            return Ok(false);
        }
        self.send(CLOSE, &[channel]).await.map(|()| true)
    }

    /// Receives the next message as (channel, data). Returns None once the server has closed the socket.
    pub async fn next(&self) -> Result<Option<(u8, Bytes)>, Error> {
        let mut stream = self.stream.lock().await;
        loop {
            match stream.next().await {
                None | Some(Ok(Message::Close(_))) => return Ok(None),
                Some(Ok(Message::Binary(mut data))) if !data.is_empty() => {
                    let channel = data.split_to(1)[0];
                    return Ok(Some((channel, data)));
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(Error::Broken(format!("the stream broke: {error}"))),
            }
        }
    }

    /// Closes the connection as required by RFC 6455.
    pub async fn close(&self) {
        // Ignore errors, because the server may have disconnected already.
        let _ = self.sink.lock().await.close().await;
    }
}
