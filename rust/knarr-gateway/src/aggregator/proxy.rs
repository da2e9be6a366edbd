//! Proxies client requests to aggregated API servers.

use std::net::IpAddr;
use std::sync::Arc;

use http::header::{AUTHORIZATION, CONNECTION, HOST, LOCATION, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request};
use hyper::upgrade::OnUpgrade;
use knarr_base::User;
use knarr_machinery::Status;

use super::backend::Backend;
use super::identity::add_user_headers;
use crate::conn::listen::Peer;
use crate::gateway::Gateway;
use crate::limits::clients::Client;
use crate::limits::stream_usage;
use crate::proxy::kubelet;
use crate::proxy::raw::{self, end_to_end_headers};
use crate::request_info::RequestInfo;
use crate::wire::reply::{self, Reply};
use crate::wire::upgrade;
use crate::wire::upload::Upload;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// An authorized request for an aggregated API.
pub(crate) struct ProxyRequest<'a> {
    pub parts: &'a Parts,
    pub info: &'a RequestInfo<'a>,
    pub user: &'a User,
    /// None for a request from this process.
    pub peer: Option<&'a Peer>,
    /// None if the user is exempt from limits.
    pub client: Option<&'a Arc<Client>>,
}

impl Gateway {
    /// Forwards a request to an aggregated API server, and streams its response.
    pub(crate) async fn proxy_aggregated(
        &self,
        backend: &Backend,
        proxied: ProxyRequest<'_>,
        body: Upload,
        on_upgrade: Option<OnUpgrade>,
    ) -> Result<Reply, Status> {
        let ProxyRequest { parts, info, user, peer, client } = proxied;
        // Reject `.` and `..`, which the backend could resolve to a path that was not authorized.
        if info.segments().is_none_or(|segments| segments.iter().any(|segment| segment == "." || segment == "..")) {
            return Ok(reply::not_found(false));
        }
        if !backend.available {
            return Ok(reply::text(503, "service unavailable\n"));
        }
        // Count one connection against the client's limit, because the request occupies a connection until the response
        // is read.
        let usage = client.map(|client| self.clients.acquire_usage(client, user, 1, 0)).transpose()?;
        let protocol = upgrade::requested_protocol(&parts.headers);
        // Re-encode the query, so that the backend sees the same parameters that were authorized. Go's parser would
        // skip pairs that contain `;` or invalid escapes.
        let query = kubelet::encode_query(&info.query.pairs_with_repeats());
        let uri = if query.is_empty() { info.path.to_owned() } else { format!("{}?{query}", info.path) };
        let request = Request::builder().method(&parts.method).uri(uri).body(body);
        let mut request = request.map_err(|error| Status::bad_request(error.to_string()))?;
        *request.headers_mut() = forwarded_headers(&parts.headers, protocol, peer.map(|peer| peer.address.ip()));
        add_user_headers(request.headers_mut(), user)?;
        let response = backend.send(&self.machinery, self.aggregator.certificate.load_full(), request, true).await;
        let response = response.map_err(|why| Status::unavailable(format!("error trying to reach service: {why}")))?;
        // Reject redirects, because a client would follow them with its credentials.
        if response.status().is_redirection() && response.headers().contains_key(LOCATION) {
            return Ok(reply::text(502, "the backend attempted to redirect this request, which is not permitted\n"));
        }
        let mut reply = raw::relay_response(response, protocol, on_upgrade).await?;
        stream_usage::hold_until_closed(usage, &mut reply, peer);
        Ok(reply)
    }
}

/// Returns the client's headers without credentials and identity headers.
fn forwarded_headers(headers: &HeaderMap, protocol: Option<&str>, source: Option<IpAddr>) -> HeaderMap {
    let passes = |name: &HeaderName| {
        ![AUTHORIZATION, HOST].contains(name)
            && !["x-remote-", "impersonate-"].iter().any(|prefix| name.as_str().starts_with(prefix))
    };
    let passed = end_to_end_headers(headers).filter(|(name, _)| passes(name));
    let mut out: HeaderMap = passed.map(|(name, value)| (name.clone(), value.clone())).collect();
    if let Some(protocol) = protocol.and_then(|protocol| HeaderValue::from_str(protocol).ok()) {
        out.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        out.insert(UPGRADE, protocol);
    }
    let source = source.map(|address| address.to_canonical().to_string());
    let sources: Vec<&str> = upgrade::header_items(headers, FORWARDED_FOR).chain(source.as_deref()).collect();
    if let Some(sources) = HeaderValue::from_str(&sources.join(", ")).ok().filter(|sources| !sources.is_empty()) {
        out.insert(FORWARDED_FOR, sources);
    }
    out
}
