//! Interfaces to the host: hooks, webhooks and authorization. [`Hooks`] runs the rules that a kind's declaration cannot
//! express. Hook calls are made in batches.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_admission::{AuthorizationAttributes, Target, Verdict};
use knarr_base::{BoxFuture, User};
use knarr_schema::{FieldError, HookSteps};
use knarr_value::{Str, Value};

use crate::registry::KindEntry;
use crate::request::{Request, Verb};
use crate::status::Status;

/// The decoded body of a request.
#[derive(Clone, Copy, Debug)]
pub enum RequestBody<'a> {
    /// An object with its defaults. It may lack apiVersion and kind.
    Object {
        api_version: &'a str,
        kind: &'a str,
        object: &'a Value,
    },
    Patch(&'a Value),
}

/// The input of one hook call. The result must depend on nothing else.
#[derive(Clone, Debug)]
pub struct HookCall {
    pub kind: Arc<KindEntry>,
    /// The step to run. Exactly one flag is set.
    pub step: HookSteps,
    pub operation: Verb,
    pub namespace: Str,
    pub name: Str,
    pub subresource: Str,
    pub user: Arc<User>,
    pub new: Value,
    pub old: Option<Value>,
    pub dry_run: bool,
}

/// The result of a hook. A prepare or mutate step returns an object. A validate step returns errors. Any step may
/// return warnings.
#[derive(Clone, Debug, Default)]
pub struct HookResult {
    /// The changed object, or None if the hook left it unchanged.
    pub object: Option<Value>,
    pub errors: Vec<FieldError>,
}

/// Runs hooks. The results are in the order of the batch; if one call fails, the others are not affected.
pub trait Hooks: Send + Sync {
    fn call(&self, batch: Vec<HookCall>) -> BoxFuture<Vec<Result<HookResult, Status>>>;
}

/// Sends requests to webhooks.
pub trait Webhooks: Send + Sync {
    /// Posts JSON, and returns the body of a response with code 200. Errors: what went wrong, in the words of Go's client.
    fn post(&self, target: Arc<Target>, body: Bytes, timeout: Duration) -> BoxFuture<Result<Bytes, String>>;
}

/// Gives the machinery access to authorization and the audit log. `may_write` rejects privilege escalation; it gets the
/// validated object and must not block.
pub trait Guard: Send + Sync {
    fn may_write(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), Status>;

    /// Checks that an update or apply may create its object. So far the request is authorized only for its own verb,
    /// not for `create`.
    fn may_create(&self, request: &Request) -> Result<(), Status>;

    /// Runs an authorization check for a match condition or a policy.
    fn authorize(&self, user: &User, access: &AuthorizationAttributes<'_>) -> Verdict;

    /// Adds annotations to the audit events of the current request.
    fn annotate(&self, annotations: Vec<(String, String)>);

    /// Whether the current request has audit events.
    fn is_audited(&self) -> bool;

    /// Adds the decoded body to the audit events.
    fn record_body(&self, body: RequestBody<'_>);
}

/// A [`Hooks`] implementation that fails every call, for servers whose kinds declare no hooks.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoHooks;

impl Hooks for NoHooks {
    fn call(&self, batch: Vec<HookCall>) -> BoxFuture<Vec<Result<HookResult, Status>>> {
        let answers = batch
            .iter()
            .map(|call| {
                Err(Status::internal(format_args!(
                    "{} declares the hook {} and this server runs none",
                    call.kind.compiled.kind,
                    call.step.names().join(", ")
                )))
            })
            .collect();
        Box::pin(std::future::ready(answers))
    }
}
