//! Connection upgrades: parses the request headers, and opens and closes WebSockets.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use http::HeaderMap;
use http::header::{CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::wire::body::ReplyBody;
use crate::wire::reply::{Reply, text};
use crate::wire::splice::CLIENT_SILENCE_MAX;

/// A client's WebSocket.
pub type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// Maximum size of a message; clients send 32 kB at a time.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Maximum message size on a watch or log, whose client has nothing to send.
const IGNORED_MESSAGE_BYTES_MAX: usize = 16 << 10;
/// The constant that RFC 6455 appends to a client's key before hashing.
const WEBSOCKET_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The prefix of a subprotocol that contains a token; the rest is the token in base64url.
const BEARER: &str = "base64url.bearer.authorization.k8s.io.";

/// The items of a list-valued header.
pub fn header_items(headers: &HeaderMap, name: http::HeaderName) -> impl Iterator<Item = &str> {
    headers
        .get_all(name)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
}

/// The protocol of a requested upgrade (`websocket`, `SPDY/3.1`), if there is one.
pub fn requested_protocol(headers: &HeaderMap) -> Option<&str> {
    header_items(headers, CONNECTION)
        .any(|token| token.eq_ignore_ascii_case("upgrade"))
        .then(|| header_items(headers, UPGRADE).next())?
}

/// Finds a bearer token among the subprotocols, the only place where browsers can send it.
pub fn subprotocol_token(headers: &HeaderMap) -> Option<String> {
    let encoded = header_items(headers, SEC_WEBSOCKET_PROTOCOL).find_map(|offer| offer.strip_prefix(BEARER))?;
    String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

/// Removes tokens from the subprotocols, so that nothing after authentication sees them.
pub fn remove_bearer(headers: &mut HeaderMap) {
    if subprotocol_token(headers).is_none() {
        return;
    }
    let rest: Vec<&str> = subprotocols(headers).into_iter().filter(|offer| !offer.starts_with(BEARER)).collect();
    let rest = HeaderValue::from_str(&rest.join(", ")).ok().filter(|rest| !rest.is_empty());
    headers.remove(SEC_WEBSOCKET_PROTOCOL);
    if let Some(rest) = rest {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, rest);
    }
}

/// The offered WebSocket subprotocols, in order.
pub fn subprotocols(headers: &HeaderMap) -> Vec<&str> {
    header_items(headers, SEC_WEBSOCKET_PROTOCOL).filter(|offer| !offer.is_empty()).collect()
}

/// The 101 response that completes a WebSocket handshake; `subprotocol` may be empty. Errors: 400 if the request has no
/// key.
pub fn accept_websocket(headers: &HeaderMap, subprotocol: &str) -> Result<Reply, Box<Reply>> {
    let Some(key) = headers.get(SEC_WEBSOCKET_KEY) else {
        return Err(Box::new(text(400, "websocket: the header Sec-WebSocket-Key is missing")));
    };
    let mut sha1 = aws_lc_rs::digest::Context::new(&aws_lc_rs::digest::SHA1_FOR_LEGACY_USE_ONLY);
    sha1.update(key.as_bytes());
    sha1.update(WEBSOCKET_GUID);
    let accept = STANDARD.encode(sha1.finish());
    let mut reply = switching_protocols("websocket");
    let headers = reply.headers_mut();
    if let Ok(accept) = HeaderValue::from_str(&accept) {
        headers.insert(SEC_WEBSOCKET_ACCEPT, accept);
    }
    if let Some(subprotocol) = HeaderValue::from_str(subprotocol).ok().filter(|text| !text.is_empty()) {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, subprotocol);
    }
    Ok(reply)
}

/// A 101 response that switches to `protocol`.
pub fn switching_protocols(protocol: &str) -> Reply {
    let mut reply = Reply::new(ReplyBody::Empty);
    *reply.status_mut() = http::StatusCode::SWITCHING_PROTOCOLS;
    reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    if let Ok(protocol) = HeaderValue::from_str(protocol) {
        reply.headers_mut().insert(UPGRADE, protocol);
    }
    reply
}

/// Waits for the upgrade that follows the 101 response, and returns the client's WebSocket.
pub async fn websocket(upgrade: OnUpgrade) -> Result<Socket, hyper::Error> {
    limited_websocket(upgrade, MESSAGE_BYTES_MAX).await
}

/// Like `websocket`, for connections on which only the server sends data.
pub async fn one_way_websocket(upgrade: OnUpgrade) -> Result<Socket, hyper::Error> {
    limited_websocket(upgrade, IGNORED_MESSAGE_BYTES_MAX).await
}

async fn limited_websocket(upgrade: OnUpgrade, bytes_max: usize) -> Result<Socket, hyper::Error> {
    let config = WebSocketConfig::default().max_message_size(Some(bytes_max)).max_frame_size(Some(bytes_max));
    let config = config.read_buffer_size(config.read_buffer_size.min(bytes_max));
    Ok(WebSocketStream::from_raw_socket(TokioIo::new(upgrade.await?), Role::Server, Some(config)).await)
}

/// The message that closes a WebSocket properly: Go's clients treat an end without code 1000 as a failure.
pub fn close_message() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))
}

/// The message that closes a WebSocket whose data is incomplete.
pub fn failure_message(reason: &'static str) -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Error, reason: reason.into() }))
}

/// Flushes the buffer, and ends the connection. If the client has sent a Close frame, the flush answers that frame
/// (RFC 6455, 5.5.1). Otherwise this function waits for the client's Close frame; `splice.rs` explains why.
pub async fn flush_and_close(to_client: SplitSink<Socket, Message>, from_client: SplitStream<Socket>) {
    let Ok(mut socket) = to_client.reunite(from_client) else { return };
    // Ignore errors: the client may have disconnected.
    let _ = timeout(CLIENT_SILENCE_MAX, async {
        let _ = socket.flush().await;
        socket.get_mut().shutdown().await
    })
    .await;
    while let Ok(Some(Ok(message))) = timeout(CLIENT_SILENCE_MAX, socket.next()).await
        && !message.is_close()
    {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_handshake_is_that_of_the_rfc() {
        let mut headers = HeaderMap::new();
        assert!(accept_websocket(&headers, "v5.channel.k8s.io").is_err());
        headers.insert(SEC_WEBSOCKET_KEY, HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ=="));
        headers.insert(CONNECTION, HeaderValue::from_static("keep-alive, Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        let reply = accept_websocket(&headers, "v5.channel.k8s.io").expect("a key");
        assert_eq!(reply.headers()[SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(requested_protocol(&headers), Some("websocket"));
        headers.remove(CONNECTION);
        assert_eq!(requested_protocol(&headers), None);
    }

    #[test]
    fn a_token_among_the_subprotocols_is_read_and_then_gone() {
        let mut headers = HeaderMap::new();
        assert_eq!(subprotocol_token(&headers), None);
        let offers = "base64url.bearer.authorization.k8s.io.YS5iLmM, base64.binary.k8s.io";
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(offers));
        assert_eq!(subprotocol_token(&headers).as_deref(), Some("a.b.c"));
        remove_bearer(&mut headers);
        assert_eq!(subprotocols(&headers), ["base64.binary.k8s.io"]);
        headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("base64url.bearer.authorization.k8s.io.YQ"));
        remove_bearer(&mut headers);
        assert!(!headers.contains_key(SEC_WEBSOCKET_PROTOCOL));
    }
}
