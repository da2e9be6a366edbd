//! pods/exec and pods/attach: WebSocket channels to the client, SPDY streams to the kubelet.
//!
//! ```text
//!  client --[0 stdin..]--> from_client --Session::data--> to_kubelet      (the writer also sends the session's own frames, e.g. pings)
//!  client <--[1 out..]---- to_client  <--Session::receive-- from_kubelet
//! ```
//! Source: apiserver `pkg/util/proxy/streamtranslator.go`; kubelet `pkg/kubelet/cri/streaming/remotecommand`.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use futures_util::{SinkExt, StreamExt};
use http::header::{HeaderName, HeaderValue};
use hyper::upgrade::{OnUpgrade, Upgraded};
use knarr_machinery::Status;
use knarr_stream::channel::{self, ClientChannelMessage, Protocol, ServerChannelMessage};
use knarr_stream::remotecommand::{RequestedStreams, failure_status};
use knarr_stream::spdy::{Headers, Role, Session, StreamId};
use parking_lot::Mutex;

use super::channels::{Channels, to_message};
use super::{Target, channels, kubelet, locate, raw, require_upgrade};
use crate::gateway::Gateway;
use crate::query::Query;
use crate::wire::reply::Reply;
use crate::wire::upgrade::{self, Socket};

/// Maximum size of a kubelet's Status: an exit code or one sentence.
const STATUS_BYTES_MAX: usize = 16 << 10;
const CUT_MESSAGE: &str = "the connection to the node ended before the command did; the output may be incomplete";

pub async fn serve_exec(gateway: &Gateway, target: Target<'_>, client: Option<OnUpgrade>) -> Result<Reply, Status> {
    let verb = target.info.subresource.as_ref();
    let (streams, command) = parse_options(target.query);
    if !streams.stdin && !streams.stdout && !streams.stderr {
        return Err(Status::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    if verb == "exec" && command.is_empty() {
        return Err(Status::bad_request("you must specify at least one command for the container"));
    }
    let wanted = require_upgrade(&target)?;
    let (namespace, name) = (target.info.namespace.as_ref(), target.info.name.as_ref());
    let pod = locate::read_core_object(&gateway.machinery, "pods", namespace, name)?;
    let container = locate::select_container(&pod, target.query.get("container").unwrap_or_default())?;
    let unassigned = || Status::bad_request(format!("pod {name} does not have a host assigned"));
    let node = locate::pod_kubelet_address(&gateway.machinery, &pod)?.ok_or_else(unassigned)?;
    let path = format!("/{verb}/{namespace}/{name}/{container}?{}", kubelet_query(streams, &command));
    let client = client.ok_or_else(|| Status::bad_request("Upgrade request required"))?;
    if !wanted.eq_ignore_ascii_case("websocket") {
        return raw::forward_upgrade(gateway, target, &node, &path, client).await;
    }
    let offers = upgrade::subprotocols(&target.parts.headers);
    let Some(protocol) = Protocol::choose(offers.iter().copied()).or(offers.is_empty().then_some(Protocol::V1)) else {
        return Err(Status::bad_request(format!(
            "unable to negotiate protocol: client supports [{}], server accepts [v5.channel.k8s.io v4.channel.k8s.io]",
            offers.join(" ")
        )));
    };
    let subprotocol = if offers.is_empty() { "" } else { protocol.as_str() };
    let reply = match upgrade::accept_websocket(&target.parts.headers, subprotocol) {
        Ok(reply) => reply,
        Err(refused) => return Ok(*refused),
    };
    // Connect to the kubelet first. If the client leaves meanwhile, this future is dropped and no command starts.
    let version = (HeaderName::from_static("x-stream-protocol-version"), HeaderValue::from_static("v4.channel.k8s.io"));
    let upgraded = gateway.kubelets.load_full().upgrade(&node, &path, &[version]).await;
    crate::audit::spawn_stream(async move {
        let Ok(socket) = upgrade::websocket(client).await else { return };
        match upgraded {
            Ok((backend, _)) => relay(socket, backend, protocol, streams).await,
            Err(status) => report_refusal(socket, protocol, &status).await,
        }
    });
    Ok(reply)
}

/// The options in the client's query.
fn parse_options(query: &Query<'_>) -> (RequestedStreams, Vec<String>) {
    let [stdin, stdout, stderr, tty] = ["stdin", "stdout", "stderr", "tty"].map(|name| query.flag(name));
    (RequestedStreams { stdin, stdout, stderr, tty }, query.all("command").map(str::to_owned).collect())
}

fn kubelet_query(streams: RequestedStreams, command: &[String]) -> String {
    let flags = [("input", streams.stdin), ("output", streams.stdout), ("error", streams.stderr), ("tty", streams.tty)];
    let flags = flags.into_iter().filter(|(_, on)| *on).map(|(name, _)| (name.to_owned(), "1".to_owned()));
    let arguments = command.iter().map(|word| ("command".to_owned(), word.clone()));
    kubelet::encode_query(&flags.chain(arguments).collect::<Vec<_>>())
}

/// Sends the kubelet's refusal on the error channel, which also carries exit codes. Kubernetes does the same.
async fn report_refusal(socket: Socket, protocol: Protocol, status: &Status) {
    let (mut to_client, from_client) = socket.split();
    let failure = encode_failure(protocol, &format!("Internal error occurred: {}", status.message));
    // Ignore send errors: the client may have disconnected.
    let _ = to_client.send(to_message(failure)).await;
    let _ = to_client.send(upgrade::close_message()).await;
    upgrade::flush_and_close(to_client, from_client).await;
}

fn encode_failure(protocol: Protocol, message: &str) -> ServerChannelMessage {
    let text = if protocol.has_status() { failure_status(message) } else { message.to_owned() };
    protocol.encode(channel::ERROR, text.as_bytes())
}

/// The kubelet's streams by channel.
struct ExecStreams {
    protocol: Protocol,
    streams: Vec<(u8, StreamId)>,
    /// Collects the kubelet's Status, to convert it to plain text for a client older than v4. The kubelet itself always
    /// uses v4.
    status_bytes: Mutex<BytesMut>,
    has_status: AtomicBool,
}

impl ExecStreams {
    fn stream(&self, channel: u8) -> Option<StreamId> {
        self.streams.iter().find(|(known, _)| *known == channel).map(|(_, stream)| *stream)
    }
}

impl Channels for ExecStreams {
    fn feed(&self, session: &mut Session, input: ClientChannelMessage) {
        match input {
            ClientChannelMessage::Data(channel, data) if channel == channel::STDIN || channel == channel::RESIZE => {
                if let Some(stream) = self.stream(channel) {
                    session.send_data(stream, &data);
                }
            }
            ClientChannelMessage::Close(channel) => {
                if let Some(stream) = self.stream(channel) {
                    session.finish(stream);
                }
            }
            ClientChannelMessage::Data(..) => {}
        }
    }

    fn encode_output(&self, stream: StreamId, data: &[u8]) -> Option<ServerChannelMessage> {
        let (channel, _) = *self.streams.iter().find(|(_, known)| *known == stream)?;
        self.has_status.fetch_or(channel == channel::ERROR, Ordering::Relaxed);
        if channel == channel::ERROR && !self.protocol.has_status() {
            let mut status_bytes = self.status_bytes.lock();
            let room = STATUS_BYTES_MAX - status_bytes.len();
            status_bytes.extend_from_slice(&data[..data.len().min(room)]);
            return None;
        }
        Some(self.protocol.encode(channel, data))
    }

    fn last(&self) -> Option<ServerChannelMessage> {
        // If the kubelet sent no Status, send a failure, or else the client would report success.
        if !self.has_status.load(Ordering::Relaxed) {
            return Some(encode_failure(self.protocol, CUT_MESSAGE));
        }
        let message = legacy_error_text(&self.status_bytes.lock())?;
        Some(self.protocol.encode(channel::ERROR, message.as_bytes()))
    }
}

async fn relay(socket: Socket, backend: Upgraded, protocol: Protocol, streams: RequestedStreams) {
    let mut session = Session::new(Role::Client);
    let mut opened = ExecStreams {
        protocol,
        streams: Vec::new(),
        status_bytes: Mutex::default(),
        has_status: AtomicBool::new(false),
    };
    for (kind, channel) in streams.types() {
        if let Some(stream) = session.open(&Headers::from([("streamtype", kind)])) {
            opened.streams.push((channel, stream));
        }
    }
    // Done when the kubelet has closed all streams that it writes to.
    let read = |channel: u8| !matches!(channel, channel::STDIN | channel::RESIZE);
    let writing = opened.streams.iter().filter(|(channel, _)| read(*channel)).map(|(_, stream)| *stream).collect();
    channels::relay((socket, protocol), (backend, session), &opened, Vec::new(), writing).await;
}

/// The text on the error channel in protocols before v4: empty for a success, else the message of the Status. Anything
/// that is not a Status is passed on unchanged.
fn legacy_error_text(status: &[u8]) -> Option<String> {
    if status.is_empty() {
        return None;
    }
    let Ok(parsed) = knarr_value::json::parse(status) else {
        return Some(String::from_utf8_lossy(status).into_owned());
    };
    (parsed.value.str_at(&["status"]) != "Success").then(|| parsed.value.str_at(&["message"]).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_protocols_hear_of_failures_only() {
        assert_eq!(legacy_error_text(b""), None);
        assert_eq!(legacy_error_text(knarr_stream::remotecommand::exit_status(0).as_bytes()), None);
        let failed = legacy_error_text(knarr_stream::remotecommand::exit_status(7).as_bytes());
        assert_eq!(failed.as_deref(), Some("command terminated with non-zero exit code: exit status 7"));
        assert_eq!(legacy_error_text(b"no JSON").as_deref(), Some("no JSON"));
    }

    #[test]
    fn the_kubelets_query_has_its_own_names() {
        let (streams, command) = parse_options(&Query::parse(
            "command=sh&command=-c&command=ls+%2F&stdin=true&stdout=1&stderr=false&container=c",
        ));
        assert_eq!(command, ["sh", "-c", "ls /"]);
        assert_eq!(kubelet_query(streams, &command), "input=1&output=1&command=sh&command=-c&command=ls%20%2F");
    }
}
