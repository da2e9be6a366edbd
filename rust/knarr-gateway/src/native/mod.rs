//! Requests for objects that are computed and not stored, such as reviews. Node agents, webhooks and clients send them
//! often, so they are handled in Rust instead of in a Python route.

mod access;
mod eviction;
mod identity;
mod token_request;

use std::sync::{Arc, Weak};

use knarr_base::BoxFuture;
use knarr_machinery::{RequestBody, Status, to_causes};
use knarr_schema::FieldError;
use knarr_value::{Value, protobuf, value};

use crate::cold::{ColdHandler, ColdReply, ColdRequest};
use crate::gateway::Gateway;
use crate::wire::reply::warning_values;

const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Fills in the result, usually the status, of the object that a client has posted.
type Handler = fn(&Gateway, &ColdRequest, &mut Value) -> Result<(), Status>;

/// A path, the apiVersion and kind of the object that clients send there, and the handler.
type Route = (&'static str, &'static str, &'static str, Handler);

/// Registers the handlers of these objects with a gateway.
pub fn register_routes(gateway: &Arc<Gateway>) {
    for (path, api_version, kind, answer) in access::ROUTES.iter().chain(identity::ROUTES).chain(token_request::ROUTES)
    {
        let form = ObjectType { api_version, older: &[], kind };
        let handler = NativeRoute { gateway: Arc::downgrade(gateway), form, answer: *answer };
        gateway.cold.add("POST", path, Arc::new(handler));
    }
    gateway.cold.add("POST", identity::TOKEN_REVIEWS, Arc::new(identity::TokenReviews(Arc::downgrade(gateway))));
    gateway.cold.add("POST", eviction::PATH, Arc::new(eviction::Evictions(Arc::downgrade(gateway))));
}

/// The apiVersion and kind of an object that a client sends or receives.
#[derive(Clone, Copy)]
struct ObjectType {
    api_version: &'static str,
    /// Older apiVersions that are accepted too, because their schema is the same.
    older: &'static [&'static str],
    kind: &'static str,
}

struct NativeRoute {
    gateway: Weak<Gateway>,
    form: ObjectType,
    answer: Handler,
}

impl ColdHandler for NativeRoute {
    fn call(&self, request: ColdRequest) -> BoxFuture<Result<ColdReply, String>> {
        let (gateway, form, answer) = (self.gateway.upgrade(), self.form, self.answer);
        Box::pin(async move {
            let gateway = gateway.ok_or_else(shutdown_message)?;
            let mut warnings = Vec::new();
            let answered = decode_and_admit(&gateway, &request, form, &mut warnings).await.and_then(|mut object| {
                answer(&gateway, &request, &mut object)?;
                form.encode(&gateway, &request, &object)
            });
            Ok(reply(answered, warnings))
        })
    }
}

async fn decode_and_admit(
    gateway: &Gateway,
    request: &ColdRequest,
    form: ObjectType,
    warnings: &mut Vec<String>,
) -> Result<Value, Status> {
    reject_table(request)?;
    is_dry_run(request)?;
    let mut object = form.decode(gateway, request)?;
    warnings.extend(gateway.admit_posted_object(request, &mut object).await?);
    Ok(object)
}

/// Fails with 406 if the client accepts only a Table, because these objects have no columns.
fn reject_table(request: &ColdRequest) -> Result<(), Status> {
    let is_table = |clause: &str| clause.split(';').any(|parameter| parameter.trim() == "as=Table");
    if header(request, "accept").split(',').all(is_table) {
        return Err(Status::not_acceptable(&[JSON, YAML, PROTOBUF].join(", ")));
    }
    Ok(())
}

/// Parses `dryRun`, and rejects an unknown value with 422. Ignoring the value would execute a request that the client
/// meant as a dry run.
fn is_dry_run(request: &ColdRequest) -> Result<bool, Status> {
    let values = || request.query.iter().filter(|(name, _)| name == "dryRun").map(|(_, value)| value.as_str());
    if values().all(|value| value == "All") {
        return Ok(values().next().is_some());
    }
    let error = FieldError::not_supported("dryRun", values().collect::<Value>(), &["All"]);
    Err(Status::invalid("meta.k8s.io", "CreateOptions", "", to_causes(&[error])))
}

fn shutdown_message() -> String {
    "the server has stopped".to_owned()
}

/// Builds the response from an encoded result or an error, and adds the admission warnings.
fn reply(answered: Result<(&'static str, Vec<u8>), Status>, mut warnings: Vec<String>) -> ColdReply {
    let mut headers = Vec::new();
    let (code, content_type, body) = match answered {
        Ok((content_type, body)) => (201, content_type, body),
        Err(status) => {
            let seconds = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
            if seconds > 0 {
                headers.push(("retry-after".to_owned(), seconds.to_string()));
            }
            warnings.extend_from_slice(&status.warnings);
            (status.code, JSON, status.to_json_line())
        }
    };
    headers.extend(warning_values(&warnings).map(|value| ("warning".to_owned(), value)));
    ColdReply { code, content_type: content_type.to_owned(), body: body.into(), headers }
}

impl ObjectType {
    fn find_type(&self, gateway: &Gateway) -> Result<knarr_value::TypeId, Status> {
        let (group, version) = self.api_version.split_once('/').unwrap_or(("", self.api_version));
        gateway.machinery.types().id_of_kind(group, version, self.kind).ok_or_else(|| Status::internal("no such type"))
    }

    /// The received object, with its apiVersion and kind. Errors: 415, or 400 for an invalid object.
    fn decode(&self, gateway: &Gateway, request: &ColdRequest) -> Result<Value, Status> {
        let content_type = header(request, "content-type").split(';').next().unwrap_or_default().trim();
        let value = match content_type {
            "" | "*/*" | JSON => knarr_value::json::parse(&request.body).map_err(bad_request)?.value,
            YAML => {
                let documents = knarr_value::yaml::parse_all(&request.body).map_err(bad_request)?;
                documents.into_iter().next().unwrap_or_default().value
            }
            PROTOBUF => {
                let unknown = protobuf::unwrap(&request.body).map_err(bad_request)?;
                let types = gateway.machinery.types();
                let id = self.find_type(gateway)?;
                // Skip decoding if the kind is wrong. The check below then returns an error that names the kind.
                let own = unknown.kind == self.kind;
                let decoded = if own { protobuf::decode(types, id, unknown.raw) } else { Ok(value!({})) };
                let mut value = decoded.map_err(bad_request)?;
                value.set_path(&["apiVersion"], unknown.api_version);
                value.set_path(&["kind"], unknown.kind);
                value
            }
            _ => return Err(Status::unsupported_media_type(&[JSON, YAML, PROTOBUF].join(", "))),
        };
        if value.as_map().is_none() {
            return Err(Status::bad_request("the body of the request is not an object"));
        }
        let given = |field: &str, own: &str| match value.str_at(&[field]) {
            "" => own.to_owned(),
            text => text.to_owned(),
        };
        let (version, kind) = (given("apiVersion", self.api_version), given("kind", self.kind));
        if kind != self.kind || (version != self.api_version && !self.older.contains(&version.as_str())) {
            let short = version.rsplit('/').next().unwrap_or_default();
            return Err(Status::bad_request(format!(
                "{kind} in version \"{short}\" cannot be handled as a {}: no kind \"{kind}\" is registered for version \
                 \"{version}\" in scheme \"pkg/runtime/scheme.go:111\"",
                self.kind
            )));
        }
        let mut value = self.canonicalize(gateway, value)?;
        value.set_path(&["apiVersion"], version);
        value.set_path(&["kind"], kind);
        let api_version = value.str_at(&["apiVersion"]);
        crate::audit::with_current(|trail| {
            trail.record_request(RequestBody::Object { api_version, kind: self.kind, object: &value })
        });
        Ok(value)
    }

    /// Rejects fields of the wrong type, and turns a null in a list or map into an empty value. If such values were
    /// skipped instead, a token could get the default audience, for example.
    fn canonicalize(&self, gateway: &Gateway, value: Value) -> Result<Value, Status> {
        let (kind, version) = (self.kind, self.api_version.rsplit('/').next().unwrap_or_default());
        let id = self.find_type(gateway)?;
        match knarr_schema::decode::decode(gateway.machinery.types(), id, kind, value) {
            Ok(decoded) => Ok(decoded.value),
            Err(why) => {
                Err(bad_request(format!("{kind} in version \"{version}\" cannot be handled as a {kind}: {why}")))
            }
        }
    }

    /// Encodes the object in the first supported format that the client accepts.
    fn encode(
        &self,
        gateway: &Gateway,
        request: &ColdRequest,
        object: &Value,
    ) -> Result<(&'static str, Vec<u8>), Status> {
        for accepted in header(request, "accept").split(',') {
            match accepted.split(';').next().unwrap_or_default().trim() {
                PROTOBUF => {
                    let types = gateway.machinery.types();
                    let id = self.find_type(gateway)?;
                    let message = protobuf::encode(types, id, object).map_err(Status::internal)?;
                    return Ok((PROTOBUF, protobuf::wrap(self.api_version, self.kind, &message)));
                }
                YAML => return Ok((YAML, knarr_value::yaml::to_string(object).into_bytes())),
                "" | "*/*" | "application/*" | JSON => break,
                _ => {}
            }
        }
        let mut body = knarr_value::json::to_vec(object);
        body.push(b'\n');
        Ok((JSON, body))
    }
}

fn bad_request(error: impl std::fmt::Display) -> Status {
    Status::bad_request(error.to_string())
}

fn header<'r>(request: &'r ColdRequest, name: &str) -> &'r str {
    request.headers.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
}

/// Returns a path parameter, or an empty string.
fn param<'r>(request: &'r ColdRequest, name: &str) -> &'r str {
    request.params.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
}

fn string_list(list: Option<&Value>) -> Vec<String> {
    list.and_then(Value::as_list).unwrap_or_default().iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Checks that the object's namespace, if set, matches the path's.
fn check_namespace(object: &Value, namespace: &str) -> Result<(), Status> {
    let given = object.str_at(&["metadata", "namespace"]);
    if given.is_empty() || given == namespace {
        return Ok(());
    }
    Err(Status::bad_request("the namespace of the provided object does not match the namespace sent on the request"))
}
