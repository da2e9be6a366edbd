//! pods/log: forwards the stream of the kubelet.

use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use knarr_machinery::{Cause, Status};

use super::{Target, kubelet, locate};
use crate::gateway::Gateway;
use crate::query::Query;
use crate::wire::body::{BodyError, ReplyBody};
use crate::wire::reply::{Reply, TEXT, reply};

/// Query parameters passed on to the kubelet, and whether each is a boolean.
const PARAMETERS: [(&str, bool); 8] = [
    ("follow", true),
    ("previous", true),
    ("timestamps", true),
    ("sinceSeconds", false),
    ("sinceTime", false),
    ("tailLines", false),
    ("limitBytes", false),
    ("stream", false),
];

pub async fn serve_log(gateway: &Gateway, target: Target<'_>) -> Result<Reply, Status> {
    let (namespace, name) = (target.info.namespace.as_ref(), target.info.name.as_ref());
    let pairs = kubelet_parameters(target.query, name)?;
    let pod = locate::read_core_object(&gateway.machinery, "pods", namespace, name)?;
    let container = locate::select_container(&pod, target.query.get("container").unwrap_or_default())?;
    // A pod without a node has no log yet: return an empty one, as in Kubernetes.
    let Some(node) = locate::pod_kubelet_address(&gateway.machinery, &pod)? else {
        return Ok(reply(200, TEXT, ReplyBody::Empty));
    };
    let path = format!("/containerLogs/{namespace}/{name}/{container}?{}", kubelet::encode_query(&pairs));
    let response = gateway.kubelets.load_full().send(&node, kubelet::empty_request(Method::GET, &node, &path)?).await?;
    match response.status().as_u16() {
        200..=206 => {
            let content_type = response.headers().get(http::header::CONTENT_TYPE).cloned();
            let body = response.into_body().map_err(|error| -> BodyError { error.into() });
            let mut answer = reply(200, content_type.unwrap_or(TEXT), ReplyBody::Stream(Box::pin(body)));
            answer.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
            Ok(answer)
        }
        400 => Err(Status::bad_request(kubelet::read_error_message(response).await)),
        500 => Err(Status::internal(kubelet::read_error_message(response).await)),
        404 => {
            let text = kubelet::read_error_message(response).await;
            let mut status = Status::not_found(knarr_machinery::Resource { group: "", plural: "pods/log" }, name);
            status.message = format!("the server could not find the requested resource ( pods/log {name})");
            Err(status.with_cause("UnexpectedServerResponse", text, ""))
        }
        code => {
            let text = kubelet::read_error_message(response).await;
            Err(Status::other(code, "", format!("the server responded with the status code {code}: {text}")))
        }
    }
}

/// The parameters for the kubelet. Errors: 422 with Kubernetes' messages for PodLogOptions.
fn kubelet_parameters(query: &Query<'_>, name: &str) -> Result<Vec<(String, String)>, Status> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    let mut causes = Vec::new();
    for (key, value) in query.pairs() {
        let Some((known, boolean)) = PARAMETERS.iter().find(|(known, _)| *known == key) else { continue };
        if *boolean {
            if query.flag(known) {
                pairs.push(((*known).to_owned(), "true".to_owned()));
            }
            continue;
        }
        let minimum = match *known {
            "tailLines" => Some((0, "must be greater than or equal to 0")),
            "limitBytes" | "sinceSeconds" => Some((1, "must be greater than 0")),
            _ => None,
        };
        if let Some((minimum, message)) = minimum {
            let number: i64 = value
                .parse()
                .map_err(|_| Status::bad_request(format!("strconv.ParseInt: parsing {value:?}: invalid syntax")))?;
            if number < minimum {
                causes.push(field_cause(known, &format!("Invalid value: {number}: {message}"), "FieldValueInvalid"));
            }
        }
        pairs.push(((*known).to_owned(), value.to_owned()));
    }
    let given = |wanted: &str| pairs.iter().any(|(key, _)| key == wanted);
    if given("sinceSeconds") && given("sinceTime") {
        let message = "Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified";
        causes.push(field_cause("", message, "FieldValueForbidden"));
    }
    if causes.is_empty() { Ok(pairs) } else { Err(Status::invalid("", "PodLogOptions", name, causes)) }
}

fn field_cause(field: &str, message: &str, reason: &str) -> Cause {
    Cause { reason: reason.to_owned(), message: message.to_owned(), field: field.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_checked_and_passed_on() {
        let pairs =
            kubelet_parameters(&Query::parse("container=c&follow=true&previous=false&tailLines=5&pretty=1"), "p")
                .expect("good");
        assert_eq!(kubelet::encode_query(&pairs), "follow=true&tailLines=5");
        let status = kubelet_parameters(&Query::parse("tailLines=-1"), "p").expect_err("negative");
        assert_eq!((status.code, status.details.expect("details").causes[0].field.as_str()), (422, "tailLines"));
        assert_eq!(
            kubelet_parameters(&Query::parse("sinceSeconds=1&sinceTime=2024-01-01T00:00:00Z"), "p")
                .expect_err("both")
                .code,
            422
        );
        assert_eq!(kubelet_parameters(&Query::parse("limitBytes=x"), "p").expect_err("no number").code, 400);
    }
}
