//! Chooses the labels under which a request is counted.

use std::time::Duration;

use http::Method;

use crate::gateway::Gateway;
use crate::metrics::Labels;
use crate::request_info::{RequestInfo, ResourcePath};
use crate::wire::reply::{self, Reply};

impl Gateway {
    /// Removes the request series of kinds that are no longer served, such as those of a deleted CRD.
    pub fn remove_unserved_series(&self) {
        let registry = self.machinery.registry();
        self.metrics.retain_resources(|group, version, resource| registry.find(group, version, resource).is_some());
    }

    pub(crate) fn record_metrics(&self, method: &Method, info: &RequestInfo<'_>, response: &Reply, took: Duration) {
        let code = response.status().as_u16();
        let nothing = ResourcePath::default();
        let found = info.resource.as_ref().unwrap_or(&nothing);
        // Set the resource labels only if the resource is served and the client is authenticated.
        let registry = self.machinery.registry();
        let kind = registry.find(&found.group, &found.version, &found.resource).filter(|_| code != 401);
        let known = kind.is_some_and(|kind| {
            found.subresource.is_empty() || kind.compiled.subresource(&found.subresource).is_some()
        });
        let found = if known { found } else { &nothing };
        let verb = match info.verb {
            "list" => "LIST",
            "watch" => "WATCH",
            "deletecollection" => "DELETECOLLECTION",
            "" => "other",
            _ => method.as_str(),
        };
        let scope = match (info.resource.is_some(), found.name.is_empty(), found.namespace.is_empty()) {
            (false, _, _) => "",
            (_, false, _) => "resource",
            (_, true, false) => "namespace",
            (_, true, true) => "cluster",
        };
        let labels = Labels {
            verb,
            group: &found.group,
            version: &found.version,
            resource: &found.resource,
            subresource: &found.subresource,
            scope,
            code,
        };
        self.metrics.record_request(labels, took, reply::is_terminated(response));
    }
}
