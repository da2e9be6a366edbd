//! Proxies requests to nodes (pods/log, exec, attach, portforward and nodes/proxy) and to pods (pods/proxy and
//! services/proxy).
//!
//! ```text
//!  pod --spec.nodeName--> node --status.addresses, port--> https://ADDRESS:10250/containerLogs|exec|attach|portForward/NS/POD[/CONTAINER]
//!
//!  client                         here                              kubelet
//!  GET .../log            -->     streamed                  <--     GET /containerLogs
//!  WebSocket, on log      -->     messages                  <--     the same
//!  WebSocket v5, v4       -->     channels <-> streams      -->     POST /exec, Upgrade: SPDY/3.1
//!  WebSocket SPDY/3.1+portforward.k8s.io -> frames' bytes   -->     POST /portForward, Upgrade: SPDY/3.1
//!  WebSocket v4, on portforward: channels <-> streams       -->     the same
//!  Upgrade: SPDY/3.1      -->     bytes                     -->     the same
//!  any, on proxy          <->     links rewritten           <->     any, to the pod's own address
//! ```
//! Source: kubernetes `pkg/registry/core/pod/strategy.go`, apimachinery `pkg/util/proxy`.

mod channels;
mod endpoint;
mod exec;
mod forward;
pub(crate) mod kubelet;
mod links;
pub(crate) mod locate;
mod logs;
pub(crate) mod raw;
mod tunnel;

use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use knarr_base::User;
use knarr_machinery::Status;

pub use kubelet::KubeletClient;

use crate::gateway::Gateway;
use crate::query::Query;
use crate::request_info::ResourcePath;
use crate::wire::reply::{self, Reply};
use crate::wire::upgrade;
use crate::wire::upload::Upload;
use crate::wire::websocket_body;

/// A parsed request that is proxied to a node or pod.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub info: &'a ResourcePath<'a>,
    /// The whole path as the client sent it, for redirects and links.
    pub path: &'a str,
    pub query: &'a Query<'a>,
    pub parts: &'a Parts,
    pub user: &'a User,
}

/// Forwards the request to the node and returns its response.
pub(crate) async fn serve_proxied(
    gateway: &Gateway,
    target: Target<'_>,
    body: Upload,
    client: Option<OnUpgrade>,
) -> Reply {
    let warnings = match gateway.admit_stream(&target).await {
        Ok(warnings) => warnings,
        Err(refused) => return reply::status(&refused),
    };
    let answered = match target.info.subresource.as_ref() {
        "log" => logs::serve_log(gateway, target)
            .await
            .map(|reply| websocket_body::upgrade_log(&target.parts.headers, client, reply)),
        "exec" | "attach" => exec::serve_exec(gateway, target, client).await,
        "portforward" => tunnel::serve_port_forward(gateway, target, client).await,
        _ if target.info.resource == "nodes" => endpoint::proxy_to_node(gateway, target, body, client).await,
        _ => endpoint::proxy_to_pod(gateway, target, body, client).await,
    };
    let mut answer = answered.unwrap_or_else(|status| reply::status(&status));
    reply::add_warnings(&mut answer, &warnings);
    answer
}

/// The protocol that the client requests. Errors: 400 if it requests none.
fn require_upgrade<'a>(target: &Target<'a>) -> Result<&'a str, Status> {
    upgrade::requested_protocol(&target.parts.headers).ok_or_else(|| Status::bad_request("Upgrade request required"))
}
