//! One-way WebSockets, which send a response body as messages. They serve clients that cannot read a stream, mostly
//! browsers.
//!
//! ```text
//!  pods/log    an empty message, then the bytes as they come: binary, or base64 in text where `base64.binary.k8s.io` is asked for
//!  watch       one message for each event: text for JSON, binary for protobuf
//! ```
//! The client's messages are ignored, except for Close. Source: apimachinery `pkg/util/httpstream/wsstream/stream.go`,
//! apiserver `pkg/endpoints/handlers/watch.go`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use hyper::upgrade::OnUpgrade;
use tokio_tungstenite::tungstenite::Message;

use crate::wire::body::ReplyBody;
use crate::wire::reply::{Reply, text};
use crate::wire::upgrade::{self, Socket};

const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";
/// The length prefix of each protobuf event in a stream; WebSocket messages do not need it.
const PREFIX_BYTES: usize = 4;

/// How bytes are converted to a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Framing {
    Binary,
    Base64,
    Event,
    PrefixedEvent,
}

impl Framing {
    fn to_message(self, piece: Bytes) -> Message {
        match self {
            Self::Binary => Message::Binary(piece),
            Self::Base64 => Message::Text(STANDARD.encode(&piece).into()),
            // JSON events are always valid UTF-8; send anything else as binary.
            Self::Event => match String::from_utf8(piece.into()) {
                Ok(text) => Message::Text(text.into()),
                Err(error) => Message::Binary(error.into_bytes().into()),
            },
            Self::PrefixedEvent => Message::Binary(piece.slice(PREFIX_BYTES.min(piece.len())..)),
        }
    }
}

/// Builds the response to a log request. It uses a WebSocket if the client asked for one and there is a log.
pub fn upgrade_log(headers: &HeaderMap, client: Option<OnUpgrade>, reply: Reply) -> Reply {
    let offers = upgrade::subprotocols(headers);
    let chosen = offers.iter().find_map(|offer| [BINARY, BASE64].into_iter().find(|known| known == offer));
    match (wants_websocket(headers, &reply), client, chosen) {
        (true, Some(client), Some(BASE64)) => upgrade_reply(headers, client, reply, BASE64, Framing::Base64),
        (true, Some(client), Some(protocol)) => upgrade_reply(headers, client, reply, protocol, Framing::Binary),
        (true, Some(client), None) if offers.is_empty() => upgrade_reply(headers, client, reply, "", Framing::Binary),
        (true, Some(_), None) => {
            text(403, format!("requested protocol(s) are not supported: {offers:?}; supports [{BINARY} {BASE64}]"))
        }
        _ => reply,
    }
}

/// Builds the response to a watch. It uses a WebSocket if the client asked for one and the watch has started.
pub fn upgrade_watch(headers: &HeaderMap, client: Option<OnUpgrade>, reply: Reply) -> Reply {
    let (true, Some(client)) = (wants_websocket(headers, &reply), client) else { return reply };
    let kind = reply.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let framing = if kind.contains("protobuf") { Framing::PrefixedEvent } else { Framing::Event };
    // The subprotocol does not affect the framing. Echo the first offer anyway, because the client expects the response
    // to name one of its subprotocols.
    let protocol = upgrade::subprotocols(headers).first().copied().unwrap_or_default().to_owned();
    upgrade_reply(headers, client, reply, &protocol, framing)
}

fn wants_websocket(headers: &HeaderMap, reply: &Reply) -> bool {
    reply.status() == http::StatusCode::OK
        && upgrade::requested_protocol(headers).is_some_and(|wanted| wanted.eq_ignore_ascii_case("websocket"))
}

fn upgrade_reply(headers: &HeaderMap, client: OnUpgrade, reply: Reply, protocol: &str, framing: Framing) -> Reply {
    let answer = match upgrade::accept_websocket(headers, protocol) {
        Ok(answer) => answer,
        Err(refused) => return *refused,
    };
    let body = reply.into_body();
    crate::audit::spawn_stream(async move {
        if let Ok(socket) = upgrade::one_way_websocket(client).await {
            send_body(socket, body, framing).await;
        }
    });
    answer
}

/// Sends messages until the body ends or the client disconnects.
async fn send_body(socket: Socket, mut body: ReplyBody, framing: Framing) {
    let (mut to_client, mut from_client) = socket.split();
    let sending = async {
        if matches!(framing, Framing::Binary | Framing::Base64)
            && to_client.send(framing.to_message(Bytes::new())).await.is_err()
        {
            return;
        }
        let last = loop {
            let piece = match std::future::poll_fn(|cx| body.poll_chunk(cx)).await {
                Ok(Some(piece)) => piece,
                Ok(None) => break upgrade::close_message(),
                Err(_) => break upgrade::failure_message("the stream was cut"),
            };
            if to_client.send(framing.to_message(piece)).await.is_err() {
                return;
            }
        };
        // Ignore send errors: the client may have disconnected.
        let _ = to_client.send(last).await;
    };
    let leaving = async {
        while let Some(Ok(message)) = from_client.next().await
            && !message.is_close()
        {}
    };
    tokio::select! {
        () = sending => {}
        () = leaving => {}
    }
    upgrade::flush_and_close(to_client, from_client).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_become_the_messages_that_were_asked_for() {
        let bytes = Bytes::from_static(b"\0\0\0\x02ok");
        assert_eq!(Framing::Binary.to_message(bytes.clone()), Message::Binary(bytes.clone()));
        assert_eq!(Framing::Base64.to_message(bytes.clone()), Message::Text("AAAAAm9r".into()));
        assert_eq!(Framing::PrefixedEvent.to_message(bytes), Message::Binary(Bytes::from_static(b"ok")));
        assert_eq!(Framing::Event.to_message(Bytes::from_static(b"{}\n")), Message::Text("{}\n".into()));
    }
}
