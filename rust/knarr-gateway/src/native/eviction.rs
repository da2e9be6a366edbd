//! pods/eviction: a deletion that a PodDisruptionBudget may refuse.
//! Source: kubernetes `pkg/registry/core/pod/storage/eviction.go`.
//!
//! An eviction decrements the budget's `disruptionsAllowed` before it deletes the pod. The write is conditional, so one
//! of two concurrent evictions retries. The disruption controller recounts when the pod is gone.
//!
//! Webhooks and policies are asked about the Eviction, and not about the writes to the pod that follow from it.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use knarr_base::{BoxFuture, User};
use knarr_machinery::{Accept, Caller, Options, Request, Resource, Status, Verb, to_causes};
use knarr_schema::FieldError;
use knarr_value::time::Timestamp;
use knarr_value::{LabelSelector, Value, value};

use super::{JSON, ObjectType, check_namespace, is_dry_run, param, reply, shutdown_message};
use crate::cold::{ColdHandler, ColdReply, ColdRequest};
use crate::gateway::Gateway;

pub const PATH: &str = "/api/v1/namespaces/{namespace}/pods/{name}/eviction";
const EVICTION: ObjectType = ObjectType { api_version: "policy/v1", older: &["policy/v1beta1"], kind: "Eviction" };
const STATUS: ObjectType = ObjectType { api_version: "v1", older: &[], kind: "Status" };

/// Maximum number of attempts if concurrent writes keep changing the pod or its budget.
const ATTEMPTS_MAX: usize = 20;
/// The longest pause after a conflict over a budget.
const PAUSE_MS_MAX: u64 = 500;
/// Maximum number of evictions per budget that may await confirmation by the disruption controller.
const DISRUPTED_MAX: usize = 2000;
const PATCH: &str = "application/strategic-merge-patch+json";

const ALLOWED: &str = "DisruptionAllowed";

const PODS: (&str, &str) = ("", "pods");
const BUDGETS: (&str, &str) = ("policy", "poddisruptionbudgets");

pub(super) struct Evictions(pub Weak<Gateway>);

impl ColdHandler for Evictions {
    fn call(&self, request: ColdRequest) -> BoxFuture<Result<ColdReply, String>> {
        let gateway = self.0.upgrade();
        Box::pin(async move {
            let gateway = gateway.ok_or_else(shutdown_message)?;
            let mut warnings = Vec::new();
            let evicted = create(&gateway, &request, &mut warnings).await;
            Ok(reply(evicted.and_then(|()| STATUS.encode(&gateway, &request, &created_status())), warnings))
        })
    }
}

/// Builds the `Caller` for an eviction's writes. The server makes the writes, but the history shows the evicting user.
fn caller_of(request: &ColdRequest) -> Caller {
    let header = |wanted: &str| request.headers.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value);
    let on_behalf_of = Some(Arc::new((Arc::clone(&request.user), header("user-agent").into())));
    Caller { on_behalf_of, ..Caller::from_headers(header) }
}

fn created_status() -> Value {
    value!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 })
}

async fn create(gateway: &Gateway, request: &ColdRequest, warnings: &mut Vec<String>) -> Result<(), Status> {
    let dry_run = is_dry_run(request)?;
    let mut eviction = EVICTION.decode(gateway, request)?;
    let (namespace, name) = (param(request, "namespace"), param(request, "name"));
    check_namespace(&eviction, namespace)?;
    if eviction.str_at(&["metadata", "name"]) != name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    let parent = (PODS, "eviction", namespace, name);
    gateway.machinery.admit_unstored(&request.user, parent, &mut eviction)?;
    warnings.extend(gateway.admit_posted_object(request, &mut eviction).await?);
    reject_unsafe_deletion(&eviction, name)?;
    let mut options = eviction.path(&["deleteOptions"]).filter(|given| !given.is_null()).cloned().unwrap_or_default();
    options.set_path(&["apiVersion"], "v1");
    options.set_path(&["kind"], "DeleteOptions");
    if dry_run {
        options.set_path(&["dryRun"], value!(["All"]));
    }
    evict(&NamespaceClient { gateway, namespace, caller: caller_of(request) }, name, options).await
}

fn reject_unsafe_deletion(eviction: &Value, name: &str) -> Result<(), Status> {
    const OPTION: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";
    if eviction.path(&["deleteOptions", OPTION]).and_then(Value::as_bool) != Some(true) {
        return Ok(());
    }
    let field = format!("deleteOptions.{OPTION}");
    let detail = "can not be set for pod eviction, try after removing the option";
    let error = FieldError::invalid(field, Value::Bool(true), detail);
    Err(Status::invalid("policy", "Eviction", name, to_causes(&[error])))
}

async fn evict(client: &NamespaceClient<'_>, name: &str, options: Value) -> Result<(), Status> {
    let pinned = !options.str_at(&["preconditions", "resourceVersion"]).is_empty();
    let mut left = ATTEMPTS_MAX;
    let pod = loop {
        let pod = client.read(PODS, name).await?;
        if !ignores_budgets(&pod) {
            break pod;
        }
        left -= 1;
        let pending = pod.str_at(&["status", "phase"]) == "Pending";
        match client.delete(&pod, options.clone(), pending && !pinned).await {
            // Retry: the pod may have become ready, and then its budget applies.
            Err(status) if status.code == 409 && !pinned && left > 0 => {}
            done => return done,
        }
    };
    let Some(budget) = client.budget_of(&pod)? else { return client.delete(&pod, options, false).await };
    if !may_evict_unready(&pod, &budget) {
        let dry_run = options.path(&["dryRun"]).is_some_and(|given| !given.is_empty());
        client.consume_disruption((*budget).clone(), name, dry_run).await?;
        return client.delete(&pod, options, false).await;
    }
    match client.delete(&pod, options, !pinned).await {
        Err(status) if status.code == 409 && !pinned => Err(stale_budget_error(&budget)),
        done => done,
    }
}

/// Whether the pod may be evicted regardless of budgets: it is pending, has ended, or is already being deleted.
fn ignores_budgets(pod: &Value) -> bool {
    matches!(pod.str_at(&["status", "phase"]), "Pending" | "Succeeded" | "Failed")
        || !pod.str_at(&["metadata", "deletionTimestamp"]).is_empty()
}

fn integer_at(object: &Value, path: &[&str]) -> i64 {
    object.path(path).and_then(Value::as_i64).unwrap_or(0)
}

fn conditions(object: &Value) -> &[Value] {
    object.path(&["status", "conditions"]).and_then(Value::as_list).unwrap_or_default()
}

/// The condition of this type, if it has this status.
fn find_condition<'v>(object: &'v Value, kind: &str, status: &str) -> Option<&'v Value> {
    conditions(object).iter().find(|one| one.str_at(&["type"]) == kind && one.str_at(&["status"]) == status)
}

/// Whether the pod is unready and may be evicted without using up a disruption.
fn may_evict_unready(pod: &Value, budget: &Value) -> bool {
    if find_condition(pod, "Ready", "True").is_some() {
        return false;
    }
    let (healthy, desired) =
        (integer_at(budget, &["status", "currentHealthy"]), integer_at(budget, &["status", "desiredHealthy"]));
    budget.str_at(&["spec", "unhealthyPodEvictionPolicy"]) == "AlwaysAllow" || (desired > 0 && healthy >= desired)
}

fn budget_violation_error(why: String, retry_after: u32) -> Status {
    let what = "Cannot evict pod as it would violate the pod's disruption budget.";
    Status::too_many_requests(what, retry_after).with_cause("DisruptionBudget", why, "")
}

fn stale_budget_error(budget: &Value) -> Status {
    let name = budget.str_at(&["metadata", "name"]);
    budget_violation_error(format!("The disruption budget {name} is still being processed by the server."), 10)
}

/// Explains why a budget allows no disruption. A sync failure takes precedence, since the counts are then invalid.
fn denial_reason(budget: &Value) -> String {
    let name = budget.str_at(&["metadata", "name"]);
    let (needs, has) =
        (integer_at(budget, &["status", "desiredHealthy"]), integer_at(budget, &["status", "currentHealthy"]));
    let closed = format!("The disruption budget {name} does not allow evicting pods currently");
    let condition =
        find_condition(budget, ALLOWED, "False").map(|one| (one.str_at(&["reason"]), one.str_at(&["message"])));
    match condition.filter(|(_, message)| !message.is_empty()) {
        Some(("SyncFailed", message)) => format!("{closed} because it failed sync: {message}"),
        _ if has <= needs => format!("The disruption budget {name} needs {needs} healthy pods and has {has} currently"),
        Some((reason, message)) => format!("{closed} ({reason}): {message}"),
        None => closed,
    }
}

/// Sets a budget's DisruptionAllowed condition to False, after its last allowed disruption was used.
fn mark_exhausted(budget: &mut Value, now: &str) {
    let since = find_condition(budget, ALLOWED, "False").map_or(now, |known| known.str_at(&["lastTransitionTime"]));
    let own = value!({
        "type": ALLOWED,
        "status": "False",
        "observedGeneration": (integer_at(budget, &["status", "observedGeneration"])),
        "lastTransitionTime": since,
        "reason": "InsufficientPods",
        "message": ""
    });
    let others = conditions(budget).iter().filter(|one| one.str_at(&["type"]) != ALLOWED).cloned();
    let all = Value::List(others.chain([own]).collect());
    budget.set_path(&["status", "conditions"], all);
}

/// Returns a random, exponentially growing pause. A drain evicts many pods at once, and without jitter their budget
/// updates would keep conflicting.
fn backoff(attempt: usize) -> Duration {
    let longest = (20 << attempt.min(8)).min(PAUSE_MS_MAX);
    Duration::from_millis(RandomState::new().hash_one(attempt) % longest)
}

/// Reads and writes objects in one namespace as the API server itself.
struct NamespaceClient<'g> {
    gateway: &'g Gateway,
    namespace: &'g str,
    caller: Caller,
}

impl NamespaceClient<'_> {
    fn now(&self) -> String {
        Timestamp { seconds: self.gateway.now(), nanos: 0 }.rfc3339().to_string()
    }

    async fn read(&self, (group, plural): (&str, &str), name: &str) -> Result<Value, Status> {
        let machinery = &self.gateway.machinery;
        machinery.barrier().await?;
        let found = machinery.read(group, plural, self.namespace, name);
        found.ok_or_else(|| Status::not_found(Resource { group, plural }, name))
    }

    async fn write(
        &self,
        verb: Verb,
        ((group, plural), name, subresource): ((&str, &str), &str, &str),
        content_type: &str,
        body: &Value,
    ) -> Result<Value, Status> {
        let machinery = &self.gateway.machinery;
        let user = User {
            name: "system:apiserver".to_owned(),
            groups: vec!["system:masters".to_owned(), "system:authenticated".to_owned()],
            ..User::default()
        };
        let request = Request {
            verb,
            kind: machinery.registry().find_storage_version(group, plural).cloned().ok_or_else(Status::no_such_path)?,
            namespace: self.namespace.into(),
            name: name.into(),
            subresource: subresource.into(),
            user: Arc::new(user),
            body: Bytes::from(knarr_value::json::to_vec(body)),
            content_type: content_type.into(),
            accept: Accept::default(),
            options: Options {
                user_agent: "knarr".into(),
                reviewed: (group, plural) == PODS,
                caller: self.caller.clone(),
                ..Options::default()
            },
        };
        let answer = machinery.try_handle(request).await?.body();
        Ok(knarr_value::json::parse(&answer).map_err(Status::internal)?.value)
    }

    /// The budget that selects the pod. Errors: more than one budget selects the pod.
    fn budget_of(&self, pod: &Value) -> Result<Option<Arc<Value>>, Status> {
        let none = Value::default();
        let labels = pod.path(&["metadata", "labels"]).unwrap_or(&none);
        let (group, plural) = BUDGETS;
        let mut budgets = self.gateway.machinery.read_all(group, plural, self.namespace)?;
        budgets.retain(|budget| {
            let selector = budget.path(&["spec", "selector"]).unwrap_or(&Value::Null);
            LabelSelector::from_value(selector).is_ok_and(|selector| selector.matches(labels))
        });
        if budgets.len() > 1 {
            return Err(Status::internal_without_reason(
                "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
            ));
        }
        Ok(budgets.pop())
    }

    /// Uses one of a budget's allowed disruptions. Errors: 429 if there is none.
    async fn consume_disruption(&self, mut budget: Value, pod: &str, dry_run: bool) -> Result<(), Status> {
        let name = budget.str_at(&["metadata", "name"]).to_owned();
        for attempt in 0..ATTEMPTS_MAX {
            let allowed = integer_at(&budget, &["status", "disruptionsAllowed"]);
            if integer_at(&budget, &["status", "observedGeneration"]) < integer_at(&budget, &["metadata", "generation"])
            {
                return Err(stale_budget_error(&budget));
            }
            let disrupted = budget.path(&["status", "disruptedPods"]).and_then(Value::as_map);
            if disrupted.is_some_and(|pods| pods.len() > DISRUPTED_MAX) {
                let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
                let cause = format!(
                    "The disruption budget {name} does not allow evicting pods currently: too many pending evictions \
                     not confirmed by PDB controller"
                );
                let status = Status::forbidden(Resource { group: "policy", plural: "poddisruptionbudget" }, &name, why);
                return Err(status.with_cause("DisruptionBudget", cause, ""));
            }
            if allowed <= 0 {
                return Err(budget_violation_error(denial_reason(&budget), 0));
            }
            if dry_run {
                return Ok(());
            }
            budget.set_path(&["status", "disruptionsAllowed"], allowed - 1);
            budget.set_path(&["status", "disruptedPods", pod], self.now());
            if allowed == 1 {
                mark_exhausted(&mut budget, &self.now());
            }
            match self.write(Verb::Update, (BUDGETS, &name, "status"), JSON, &budget).await {
                Err(status) if status.code == 409 => {
                    tokio::time::sleep(backoff(attempt)).await;
                    budget = self.read(BUDGETS, &name).await?;
                }
                done => return done.map(drop),
            }
        }
        let mut timeout = Status::timeout(format!("couldn't update PodDisruptionBudget \"{name}\" due to conflicts"));
        timeout.retry_after(10);
        Err(timeout)
    }

    /// Adds the DisruptionTarget condition and deletes the pod. With `only_if_unchanged`, fails if the pod has changed.
    async fn delete(&self, pod: &Value, mut options: Value, only_if_unchanged: bool) -> Result<(), Status> {
        let name = pod.str_at(&["metadata", "name"]);
        if only_if_unchanged {
            let revision = pod.str_at(&["metadata", "resourceVersion"]);
            options.set_path(&["preconditions", "resourceVersion"], revision);
        }
        // Start with a dry run. It checks the preconditions before any write, so a failure leaves the pod unchanged.
        if options.path(&["dryRun"]).is_some_and(|given| !given.is_empty()) {
            return self.write(Verb::Delete, (PODS, name, ""), JSON, &options).await.map(drop);
        }
        let mut dry_run = options.clone();
        dry_run.set_path(&["dryRun"], value!(["All"]));
        self.write(Verb::Delete, (PODS, name, ""), JSON, &dry_run).await?;
        let changed = self.add_disruption_condition(pod, &options).await?;
        if !options.str_at(&["preconditions", "resourceVersion"]).is_empty() {
            options.set_path(&["preconditions", "resourceVersion"], changed.str_at(&["metadata", "resourceVersion"]));
        }
        self.write(Verb::Delete, (PODS, name, ""), JSON, &options).await.map(drop)
    }

    /// Writes the reason into the pod's status, and returns the updated pod.
    async fn add_disruption_condition(&self, pod: &Value, options: &Value) -> Result<Value, Status> {
        let name = pod.str_at(&["metadata", "name"]);
        let known = find_condition(pod, "DisruptionTarget", "True").map(|known| known.str_at(&["lastTransitionTime"]));
        let since = known.filter(|time| !time.is_empty()).map_or_else(|| self.now(), str::to_owned);
        let mut patch = value!({
            "status": {
                "conditions": [{
                    "type": "DisruptionTarget",
                    "status": "True",
                    "lastProbeTime": null,
                    "lastTransitionTime": since,
                    "reason": "EvictionByEvictionAPI",
                    "message": "Eviction API: evicting"
                }]
            }
        });
        for field in ["uid", "resourceVersion"] {
            let known = options.str_at(&["preconditions", field]);
            if !known.is_empty() {
                patch.set_path(&["metadata", field], known);
            }
        }
        self.write(Verb::Patch, (PODS, name, "status"), PATCH, &patch).await
    }
}
