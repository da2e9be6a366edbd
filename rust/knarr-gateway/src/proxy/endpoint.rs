//! pods/proxy, services/proxy and nodes/proxy: the server forwards a request for any path to a pod or node.
//!
//! ```text
//!  pods/[SCHEME:]POD[:PORT]/proxy/PATH          without PORT: the pod's first port
//!  services/[SCHEME:]SERVICE[:PORT]/proxy/PATH  one of the Service's pods; PORT is the port's name or number
//!  nodes/[SCHEME:]NODE[:PORT]/proxy/PATH        without PORT: the kubelet
//! ```
//! Source: kubernetes `pkg/registry/core/{pod,service,node}`, ResourceLocation; apimachinery
//! `pkg/util/proxy/upgradeaware.go`.

use std::net::IpAddr;

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderName, HeaderValue, LOCATION,
};
use http::{Method, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::upgrade::OnUpgrade;
use knarr_machinery::{Machinery, Status};
use knarr_value::Value;

use super::links::{LinkRewriter, PageRewriter};
use super::locate::{self, Address};
use super::raw::{self, Backend};
use super::{Target, kubelet};
use crate::conn::tls;
use crate::gateway::Gateway;
use crate::query::Query;
use crate::wire::body::ReplyBody;
use crate::wire::reply::Reply;
use crate::wire::upgrade;
use crate::wire::upload::Upload;

/// The CORS headers, which are stripped because a pod must not set them for the API server's origin.
const CORS: [HeaderName; 4] = [
    ACCESS_CONTROL_ALLOW_CREDENTIALS,
    ACCESS_CONTROL_ALLOW_HEADERS,
    ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN,
];

pub async fn proxy_to_pod(
    gateway: &Gateway,
    target: Target<'_>,
    body: Upload,
    client: Option<OnUpgrade>,
) -> Result<Reply, Status> {
    let info = target.info;
    let of_service = info.resource == "services";
    let name = ProxyName::parse(&info.name).ok_or_else(|| {
        let kind = if of_service { "service" } else { "pod" };
        Status::bad_request(format!("invalid {kind} request {:?}", info.name))
    })?;
    let address = match of_service {
        true => service_address(&gateway.machinery, &info.namespace, &name)?,
        false => pod_address(&gateway.machinery, &info.namespace, &name)?,
    };
    let whole = target.path;
    let reads = matches!(target.parts.method, Method::GET | Method::HEAD);
    if reads
        && info.rest.is_empty()
        && !whole.ends_with('/')
        && upgrade::requested_protocol(&target.parts.headers).is_none()
    {
        return Ok(redirect_with_slash(whole, target.query));
    }
    let slash = if info.rest.is_empty() || !whole.ends_with('/') { "" } else { "/" };
    let client_host = target.parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let client_host = client_host.or_else(|| Some(target.parts.uri.authority()?.as_str())).unwrap_or_default();
    let backend = Backend {
        address: &address,
        path: target.query.append_to(&format!("/{}{slash}", info.rest)),
        host: client_host.to_owned(),
        // Accept any certificate, because we cannot verify the certificates of pods. A client that needs verification
        // must use end-to-end encryption.
        tls: name.https.then(tls::insecure_config).transpose().map_err(Status::internal)?,
        unreachable: |why| Status::unavailable(format!("error trying to reach service: {why}")),
    };
    let mut reply = raw::forward(target, &backend, body, client).await?;
    let before = whole.trim_end_matches('/').strip_suffix(info.rest).unwrap_or(whole);
    let links = LinkRewriter {
        prefix: before.trim_end_matches('/').to_owned(),
        client_host: backend.host,
        backend_host: address.to_string(),
    };
    rewrite_links(&mut reply, links);
    Ok(reply)
}

/// Serves nodes/proxy. We send our client certificate only to the kubelet's port. A loopback address is safe for that
/// port, because the kubelet must present a certificate of the cluster. Any other port is treated like a pod's port.
pub async fn proxy_to_node(
    gateway: &Gateway,
    target: Target<'_>,
    body: Upload,
    client: Option<OnUpgrade>,
) -> Result<Reply, Status> {
    let invalid = || Status::bad_request(format!("invalid node request {:?}", target.info.name));
    let name = ProxyName::parse(&target.info.name).ok_or_else(invalid)?;
    let node = locate::kubelet_address(&gateway.machinery, name.name)?;
    let port = if name.port.is_empty() { node.port } else { name.port.parse().map_err(|_| invalid())? };
    let (address, tls) = if port == node.port {
        (node, Some(gateway.kubelets.load().tls.clone()))
    } else {
        (
            validate_address(&node.host, port)?,
            name.https.then(tls::insecure_config).transpose().map_err(Status::internal)?,
        )
    };
    let path = target.query.append_to(&format!("/{}", target.info.rest));
    let backend = Backend { address: &address, path, host: address.to_string(), tls, unreachable: kubelet::dial_error };
    raw::forward(target, &backend, body, client).await
}

/// Redirects to the path with a trailing slash, which a page's relative links need.
fn redirect_with_slash(path: &str, query: &Query<'_>) -> Reply {
    let mut reply = Reply::new(ReplyBody::Empty);
    *reply.status_mut() = StatusCode::MOVED_PERMANENTLY;
    if let Ok(location) = HeaderValue::from_str(&query.append_to(&format!("{path}/"))) {
        reply.headers_mut().insert(LOCATION, location);
    }
    reply
}

/// Rewrites redirects and links of pages, so that they lead through the proxy.
fn rewrite_links(reply: &mut Reply, links: LinkRewriter) {
    let headers = reply.headers_mut();
    for name in CORS {
        headers.remove(name);
    }
    if let Some(location) = headers.get(LOCATION).and_then(|location| location.to_str().ok()) {
        if let Some(moved) = links.rewrite(location).and_then(|moved| HeaderValue::from_str(&moved).ok()) {
            headers.insert(LOCATION, moved);
        }
        return;
    }
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if kind.split(';').next().unwrap_or_default().trim() == "text/html" && !headers.contains_key(CONTENT_ENCODING) {
        let body = std::mem::replace(reply.body_mut(), ReplyBody::Empty);
        *reply.body_mut() = rewrite_body(body, PageRewriter::new(links));
    }
}

fn rewrite_body(body: ReplyBody, page: PageRewriter) -> ReplyBody {
    let pieces = futures_util::stream::unfold(Some((body, page)), |state| async move {
        let (mut body, mut page) = state?;
        loop {
            let piece = match body.frame().await {
                // Trailers do not apply to a rewritten page.
                Some(Ok(frame)) => page.feed(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) => return Some((Err(error), None)),
                None => {
                    let rest = page.finish();
                    return (!rest.is_empty()).then(|| (Ok(Frame::data(rest)), None));
                }
            };
            if !piece.is_empty() {
                return Some((Ok(Frame::data(piece)), Some((body, page))));
            }
        }
    });
    ReplyBody::Stream(Box::pin(StreamBody::new(pieces)))
}

/// `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`; all parts except the name may be empty.
#[derive(Debug, PartialEq, Eq)]
struct ProxyName<'a> {
    https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> ProxyName<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match *parts {
            [name] => ("", name, ""),
            [name, port] => ("", name, port),
            [scheme, name, port] => (scheme, name, port),
            _ => return None,
        };
        let known = matches!(scheme, "" | "http" | "https") && !name.is_empty();
        known.then_some(Self { https: scheme == "https", name, port })
    }
}

fn pod_ips(pod: &Value) -> impl Iterator<Item = &str> {
    pod.list_at(&["status", "podIPs"]).iter().map(|address| address.str_at(&["ip"]))
}

/// Rejects loopback, link-local and other special addresses with 400, because a pod's status could point at the server
/// itself.
fn validate_address(address: &str, port: u16) -> Result<Address, Status> {
    let allowed = match address.parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(IpAddr::V4(ip)) => {
            !(ip.is_unspecified() || ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast())
        }
        Ok(IpAddr::V6(ip)) => {
            !(ip.is_unspecified() || ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast())
        }
        Err(_) => false,
    };
    if !allowed {
        return Err(Status::bad_request("address not allowed"));
    }
    Ok(Address { host: address.to_owned(), port })
}

fn pod_address(machinery: &Machinery, namespace: &str, name: &ProxyName<'_>) -> Result<Address, Status> {
    let pod = locate::read_core_object(machinery, "pods", namespace, name.name)?;
    let containers = pod.path(&["spec", "containers"]).and_then(Value::as_list).unwrap_or_default();
    let mut declared = containers.iter().filter_map(|container| container.path(&["ports"])?.as_list()?.first());
    let mut declared = || declared.next()?.path(&["containerPort"])?.as_i64().and_then(|port| port.try_into().ok());
    let port = match name.port {
        "" => declared().unwrap_or(if name.https { 443 } else { 80 }),
        port => port.parse().map_err(|_| {
            let why = format!("dial tcp: lookup tcp/{port}: unknown port");
            Status::other(503, "", format!("error trying to reach service: {why}"))
        })?,
    };
    validate_address(pod_ips(&pod).next().unwrap_or_default(), port)
}

fn service_address(machinery: &Machinery, namespace: &str, name: &ProxyName<'_>) -> Result<Address, Status> {
    // Only connect to pods, because a tenant can write any other address into a Service's endpoints.
    let is_pod = |endpoint: &locate::Endpoint<'_>| {
        let target = endpoint.target.filter(|target| target.str_at(&["namespace"]) == namespace);
        let pod = target.and_then(|target| machinery.read("", "pods", namespace, target.str_at(&["name"])));
        pod.is_some_and(|pod| pod_ips(&pod).any(|address| address == endpoint.host))
    };
    let Address { host, port } = locate::pick_endpoint(machinery, namespace, name.name, name.port, is_pod)?;
    validate_address(&host, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_have_a_scheme_and_a_port() {
        let name = |https, name, port| Some(ProxyName { https, name, port });
        assert_eq!(ProxyName::parse("a"), name(false, "a", ""));
        assert_eq!(ProxyName::parse("a:80"), name(false, "a", "80"));
        assert_eq!(ProxyName::parse("https:a:"), name(true, "a", ""));
        assert_eq!(ProxyName::parse("http:a:web"), name(false, "a", "web"));
        for wrong in ["", ":80", "ftp:a:21", "a:b:c:d"] {
            assert_eq!(ProxyName::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn addresses_of_the_server_itself_are_refused() {
        for refused in
            ["", "127.0.0.1", "0.0.0.0", "169.254.169.254", "224.0.0.1", "::1", "::ffff:127.0.0.1", "fe80::1", "x"]
        {
            assert_eq!(validate_address(refused, 80).expect_err(refused).message, "address not allowed");
        }
        assert_eq!(validate_address("10.0.0.7", 80).expect("a pod's").to_string(), "10.0.0.7:80");
    }
}
