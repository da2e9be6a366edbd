//! Webhooks and policies for requests that store no object of their own: streams to pods, evictions, tokens, access
//! reviews.

use knarr_admission::{Kind, Operation, Resource};
use knarr_base::User;
use knarr_machinery::{AdmissionSubject, Options, Status};
use knarr_value::{Map, Value};

use crate::cold::ColdRequest;
use crate::gateway::Gateway;
use crate::proxy::Target;
use crate::query::Query;
use crate::request_info::ResourcePath;

impl Gateway {
    /// Runs webhooks and policies on an object that has apiVersion and kind. Returns warnings for the client.
    async fn review(
        &self,
        operation: Operation,
        user: &User,
        at: &ResourcePath<'_>,
        options: Option<&Options>,
        object: &mut Value,
    ) -> Result<Vec<String>, Status> {
        let api_version = object.str_at(&["apiVersion"]);
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let subject = AdmissionSubject {
            operation,
            resource: Resource {
                group: at.group.as_ref().into(),
                version: at.version.as_ref().into(),
                plural: at.resource.as_ref().into(),
            },
            subresource: &at.subresource,
            kind: Kind { group: group.into(), version: version.into(), kind: object.str_at(&["kind"]).into() },
            namespace: &at.namespace,
            name: &at.name,
            user,
            dry_run: options.is_some_and(|options| !options.dry_run.is_empty()),
            options: options.map_or_default(|options| options.to_value(operation)),
        };
        let mut reviewed = Some(std::mem::take(object));
        let warnings = self.machinery.run_webhooks_and_policies(&subject, &mut reviewed, None).await;
        *object = reviewed.unwrap_or_default();
        warnings
    }

    /// Reviews an object that a client has posted to a cold route.
    pub(crate) async fn admit_posted_object(
        &self,
        request: &ColdRequest,
        object: &mut Value,
    ) -> Result<Vec<String>, Status> {
        let Some(at) =
            request.resource.as_ref().filter(|at| self.machinery.has_webhooks_or_policies(&at.group, &at.resource))
        else {
            return Ok(Vec::new());
        };
        for (field, named) in [("name", &at.name), ("namespace", &at.namespace)] {
            if !named.is_empty() && object.str_at(&["metadata", field]).is_empty() {
                object.set_path(&["metadata", field], named.as_ref());
            }
        }
        let mut options = Options::default();
        for (name, value) in &request.query {
            options.set(name, value)?;
        }
        self.review(Operation::Create, &request.user, at, Some(&options), object).await
    }

    /// Reviews a stream to a pod, Service or node before it starts.
    pub(crate) async fn admit_stream(&self, target: &Target<'_>) -> Result<Vec<String>, Status> {
        let at = target.info;
        // Reading logs is an ordinary read, which admission does not see.
        if at.subresource == "log" || !self.machinery.has_webhooks_or_policies(&at.group, &at.resource) {
            return Ok(Vec::new());
        }
        let mut object = stream_options(&at.resource, &at.subresource, at.rest, target.query);
        self.review(Operation::Connect, target.user, at, None, &mut object).await
    }
}

/// Builds the options object that admission sees for a stream, such as `PodExecOptions`.
fn stream_options(resource: &str, subresource: &str, rest: &str, query: &Query<'_>) -> Value {
    let kind = match (resource, subresource) {
        ("pods", "exec") => "PodExecOptions",
        ("pods", "attach") => "PodAttachOptions",
        ("pods", "portforward") => "PodPortForwardOptions",
        ("pods", _) => "PodProxyOptions",
        ("services", _) => "ServiceProxyOptions",
        _ => "NodeProxyOptions",
    };
    let mut options = Map::new();
    options.insert("kind", kind);
    options.insert("apiVersion", "v1");
    match subresource {
        "exec" | "attach" => {
            for flag in ["stdin", "stdout", "stderr", "tty"] {
                if query.flag(flag) {
                    options.insert(flag, true);
                }
            }
            if let Some(container) = query.get("container") {
                options.insert("container", container);
            }
            if subresource == "exec" {
                options.insert("command", Value::List(query.all("command").map(Value::from).collect()));
            }
        }
        "portforward" => {
            let ports: Vec<Value> = query
                .all("ports")
                .flat_map(|list| list.split(','))
                .filter_map(|port| port.parse::<i64>().ok())
                .map(Value::from)
                .collect();
            if !ports.is_empty() {
                options.insert("ports", Value::List(ports));
            }
        }
        _ if rest.is_empty() => {}
        _ => drop(options.insert("path", format!("/{rest}"))),
    }
    Value::Map(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_described_by_their_options() {
        let shown = |subresource, rest, query| {
            String::from_utf8(knarr_value::json::to_vec(&stream_options(
                "pods",
                subresource,
                rest,
                &Query::parse(query),
            )))
            .expect("text")
        };
        assert_eq!(
            shown("exec", "", "command=sh&command=-c&stdin=true&tty=False&tty=true&container=a"),
            r#"{"kind":"PodExecOptions","apiVersion":"v1","stdin":true,"container":"a","command":["sh","-c"]}"#
        );
        assert_eq!(
            shown("portforward", "", "ports=80,81&ports=82"),
            r#"{"kind":"PodPortForwardOptions","apiVersion":"v1","ports":[80,81,82]}"#
        );
        assert_eq!(shown("proxy", "a/b", ""), r#"{"kind":"PodProxyOptions","apiVersion":"v1","path":"/a/b"}"#);
    }
}
