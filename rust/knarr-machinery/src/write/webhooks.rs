//! Runs user-configured admission. Mutating policies and webhooks run first, in sequence. The validating ones run
//! once the object is complete and valid.
//!
//! Webhooks see objects as clients do, with apiVersion and kind. For the scale subresource, they see a Scale object.
//!
//! Source: apiserver `pkg/admission/plugin/webhook/{mutating,validating}/dispatcher.go`, `pkg/admission/reinvocation.go`.

use std::collections::BTreeSet;

use knarr_admission::{self as admission, Attributes, Cluster, MatchedVersion, Rejection, Webhook, WebhookResponse};
use knarr_base::{BorrowedFuture, User};
use knarr_schema::admission::Operation;
use knarr_schema::doc::ScaleDoc;
use knarr_schema::patch::json_patch;
use knarr_value::{Value, quote};

use crate::encode::object::with_type_meta;
use crate::encode::scale::scale_of;
use crate::machinery::Machinery;
use crate::request::Request;
use crate::status::{Resource, Status};
use crate::write::admit::denial_status;
use crate::write::commit::{ReadSet, join_all};
use crate::write::meta;

/// The attributes of an admission request, without its objects.
pub struct AdmissionSubject<'a> {
    pub operation: admission::Operation,
    pub resource: admission::Resource,
    pub subresource: &'a str,
    /// The kind of the object in the request.
    pub kind: admission::Kind,
    pub namespace: &'a str,
    pub name: &'a str,
    pub user: &'a User,
    pub dry_run: bool,
    /// CreateOptions and the like.
    pub options: Value,
}

impl AdmissionSubject<'_> {
    fn attributes<'b>(&'b self, object: Option<&'b Value>, old: Option<&'b Value>) -> Attributes<'b> {
        let name = object.filter(|_| self.name.is_empty()).map_or(self.name, meta::name);
        Attributes {
            operation: self.operation,
            resource: self.resource.clone(),
            subresource: self.subresource,
            kind: self.kind.clone(),
            namespace: if self.resource.is_namespace() { name } else { self.namespace },
            name,
            user: self.user,
            dry_run: self.dry_run,
            options: &self.options,
            object,
            old,
        }
    }

    fn rejection_status(&self, refused: Rejection, object: Option<&Value>) -> Status {
        match refused {
            Rejection::NoNamespace(why) => denial_status(*why),
            Rejection::BadRequest(why) => Status::bad_request(why),
            Rejection::Internal(why) | Rejection::Failed(why) => Status::internal(why),
            Rejection::Status(status, warnings) => Status::from_value(&status).with_warnings(&warnings),
            Rejection::Forbidden(why) => {
                let resource = Resource { group: &self.resource.group, plural: &self.resource.plural };
                Status::forbidden(resource, self.attributes(object, None).name, why)
            }
        }
    }
}

/// Tracks which mutating webhooks to call again: those with `reinvocationPolicy: IfNeeded`, if the object changed after
/// their call.
#[derive(Default)]
struct Reinvocation {
    second: bool,
    changed: bool,
    invoked: Vec<usize>,
    to_reinvoke: Vec<usize>,
    /// The invocations of policies with `IfNeeded`. As in Kubernetes, if any policy applies a patch, all of these
    /// invocations run a second time.
    policies: BTreeSet<String>,
}

impl Reinvocation {
    fn record_mutation(&mut self) {
        self.changed = true;
        self.to_reinvoke.append(&mut self.invoked);
    }
}

/// The outcome of a webhook call that does not reject the request.
enum WebhookOutcome {
    /// The webhook's response, and the version in which it received the object.
    Admitted(WebhookResponse, MatchedVersion),
    /// The call failed, and the webhook has `failurePolicy: Ignore`.
    FailedOpen,
}

/// Brings an object that a webhook has changed into its canonical form.
type Normalizer<'a> = &'a (dyn Fn(Value) -> Result<Value, Status> + Send + Sync);

/// An API request, as webhooks see it.
struct WebhookView<'a> {
    request: &'a Request,
    subject: AdmissionSubject<'a>,
    scale: Option<&'a ScaleDoc>,
}

impl<'a> WebhookView<'a> {
    fn new(request: &'a Request, operation: admission::Operation) -> Self {
        let compiled = &request.kind.compiled;
        let scale = compiled.subresource(&request.subresource).and_then(|info| info.scale.as_ref());
        let (resource, own) = admission::resource_and_kind(compiled);
        let kind = match scale {
            Some(_) => admission::Kind { group: "autoscaling".into(), version: "v1".into(), kind: "Scale".into() },
            None => own,
        };
        let subject = AdmissionSubject {
            operation,
            resource,
            subresource: &request.subresource,
            kind,
            namespace: &request.namespace,
            name: &request.name,
            user: &request.user,
            dry_run: !request.options.dry_run.is_empty(),
            options: request.options.to_value(operation),
        };
        Self { request, subject, scale }
    }

    fn to_webhook_form(&self, value: &Value) -> Value {
        match self.scale {
            Some(scale) => scale_of(scale, value),
            None => with_type_meta(&self.subject.kind, value),
        }
    }

    fn normalize(&self, shown: Value) -> Result<Value, Status> {
        if self.scale.is_some() {
            return Ok(shown);
        }
        let compiled = &self.request.kind.compiled;
        let mut value = compiled.decode(shown).map_err(Status::internal)?.value;
        compiled.apply_defaults(&mut value);
        Ok(value)
    }

    /// Copies the webhooks' changes from `shown` back to `value`.
    fn apply_mutations(&self, shown: Value, value: &mut Value) -> Result<(), Status> {
        if let Some(scale) = self.scale {
            let replicas = shown.path(&["spec", "replicas"]).and_then(Value::as_i64).unwrap_or(0);
            value.set_path(&scale.spec_replicas.split('.').collect::<Vec<_>>(), replicas);
            return Ok(());
        }
        // Webhooks and policies can remove managedFields, but not change them.
        let is_kept = shown.path(&["metadata", "managedFields"]).is_some_and(|owners| !owners.items().is_empty());
        let owners = value.remove_path(&["metadata", "managedFields"]).filter(|_| is_kept);
        *value = shown;
        match owners {
            Some(owners) => value.set_path(&["metadata", "managedFields"], owners),
            None => drop(value.remove_path(&["metadata", "managedFields"])),
        }
        meta::ensure_namespace(&self.request.kind, &self.request.namespace, value)
    }
}

impl Machinery {
    /// Runs the mutating policies and webhooks. If they change the object, the built-in plugins run again, so that an
    /// injected container gets its LimitRange defaults, for example.
    pub(crate) async fn run_mutating_webhooks(
        &self,
        request: &Request,
        value: &mut Value,
        old: Option<&Value>,
        suffix: &str,
        reads: &mut ReadSet,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let kind = &request.kind.compiled;
        if !self.admission_config().may_mutate(&kind.group, &kind.plural) || request.options.reviewed {
            return Ok(());
        }
        let (operation, asked) = match old {
            Some(_) => (Operation::Update, admission::Operation::Update),
            None => (Operation::Create, admission::Operation::Create),
        };
        let view = WebhookView::new(request, asked);
        let old_shown = old.map(|old| view.to_webhook_form(old));
        let normalize = |shown| view.normalize(shown);
        let mut rounds = Reinvocation::default();
        let mut shown = Some(view.to_webhook_form(value));
        for second in [false, true] {
            rounds.second = second;
            self.run_mutation_round(&view.subject, &mut shown, old_shown.as_ref(), &normalize, &mut rounds, warnings)
                .await?;
            if !rounds.changed {
                return Ok(());
            }
            if let Some(shown) = shown.take() {
                view.apply_mutations(shown, value)?;
            }
            if !second {
                let before = value.clone();
                self.admit(request, operation, value, old, suffix, reads)?;
                if *value != before {
                    rounds.record_mutation();
                }
                shown = Some(view.to_webhook_form(value));
            }
        }
        Ok(())
    }

    /// Runs the mutating policies, then calls the mutating webhooks one after another, and collects their warnings.
    async fn run_mutation_round(
        &self,
        subject: &AdmissionSubject<'_>,
        object: &mut Option<Value>,
        old: Option<&Value>,
        normalize: Normalizer<'_>,
        rounds: &mut Reinvocation,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let configured = self.admission_config();
        if configured.mutating_policies.may_match(&subject.resource.group, &subject.resource.plural) {
            let request = subject.attributes(object.as_ref(), old);
            // Boxed, so that the futures of all other writes stay small.
            let run: BorrowedFuture<'_, _> =
                Box::pin(self.run_mutating_policies(&request, rounds.second, &mut rounds.policies));
            let mutated = run.await?;
            if let Some(new) = mutated {
                let new = Some(normalize(new)?);
                rounds.changed = true;
                if new != *object {
                    *object = new;
                    rounds.record_mutation();
                }
            }
        }
        for (index, webhook) in configured.mutating.iter().enumerate() {
            if rounds.second && !rounds.to_reinvoke.contains(&index) {
                continue;
            }
            let Some(asked) = self.call_webhook(webhook, subject, (object.as_ref(), old), true).await.transpose()
            else {
                continue;
            };
            let position = format!("round_{}_index_{index}", u8::from(rounds.second));
            if !matches!(&asked, Ok(WebhookOutcome::Admitted(admitted, _)) if admitted.patch.is_some()) {
                self.annotate_mutation(webhook, &position, false, None);
            }
            let WebhookOutcome::Admitted(admitted, found) = asked? else {
                self.annotate_failed_open(webhook, "mutation", &position);
                continue;
            };
            warnings.extend(admitted.warnings);
            if let Some(patch) = admitted.patch {
                let Some(shown) = object else {
                    let name = quote(&webhook.name);
                    return Err(Status::internal(format_args!(
                        "admission webhook {name} attempted to modify the object, which is not supported for this operation"
                    )));
                };
                let new = normalize(self.apply_webhook_patch(subject, &found, shown, &patch).await?)?;
                self.annotate_mutation(webhook, &position, new != *shown, Some(&patch));
                if new != *shown {
                    *shown = new;
                    rounds.record_mutation();
                }
            }
            if webhook.reinvoke_if_needed {
                rounds.invoked.push(index);
            }
        }
        Ok(())
    }

    /// Converts the object to the API version that the webhook saw, applies the webhook's patch, and converts back.
    async fn apply_webhook_patch(
        &self,
        subject: &AdmissionSubject<'_>,
        found: &MatchedVersion,
        shown: &Value,
        patch: &Value,
    ) -> Result<Value, Status> {
        let apply = |object| json_patch(object, patch).map_err(Status::internal);
        if found.kind == subject.kind {
            return apply(shown.clone());
        }
        let patched = apply(self.convert(shown, &found.kind).await?)?;
        self.convert(&patched, &subject.kind).await
    }

    /// Runs policies and validating webhooks. `value` is None for a deletion; in that case the mutating webhooks are
    /// called here too.
    pub(crate) async fn run_validating_webhooks(
        &self,
        request: &Request,
        value: Option<&Value>,
        old: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let kind = &request.kind.compiled;
        if !self.has_webhooks_or_policies(&kind.group, &kind.plural) || request.options.reviewed {
            return Ok(());
        }
        let operation = match (value, old) {
            (None, _) => admission::Operation::Delete,
            (_, None) => admission::Operation::Create,
            _ => admission::Operation::Update,
        };
        let view = WebhookView::new(request, operation);
        let mut value = value.map(|value| view.to_webhook_form(value));
        let old = old.map(|old| view.to_webhook_form(old));
        warnings.extend(match operation {
            admission::Operation::Delete => {
                self.run_webhooks_and_policies(&view.subject, &mut value, old.as_ref()).await?
            }
            _ => self.run_validating_admission(&view.subject, value.as_ref(), old.as_ref()).await?,
        });
        Ok(())
    }

    /// Whether webhooks or policies may apply to requests for a resource.
    pub fn has_webhooks_or_policies(&self, group: &str, plural: &str) -> bool {
        self.admission_config().may_match(group, plural)
    }

    /// Runs all webhooks and policies on a request that stores no object, such as a deletion, exec or eviction.
    /// `object` has apiVersion and kind. Returns warnings for the client.
    pub fn run_webhooks_and_policies<'a>(
        &'a self,
        subject: &'a AdmissionSubject<'_>,
        object: &'a mut Option<Value>,
        old: Option<&'a Value>,
    ) -> BorrowedFuture<'a, Result<Vec<String>, Status>> {
        Box::pin(async move {
            let mut rounds = Reinvocation::default();
            let mut warnings = Vec::new();
            for second in [false, true] {
                rounds.second = second;
                let round = self.run_mutation_round(subject, object, old, &Ok, &mut rounds, &mut warnings).await;
                round.map_err(|status| status.with_warnings(&warnings))?;
                if !rounds.changed {
                    break;
                }
            }
            let checked = self.run_validating_admission(subject, object.as_ref(), old).await;
            let more = checked.map_err(|status| status.with_warnings(&warnings))?;
            warnings.extend(more);
            Ok(warnings)
        })
    }

    async fn run_validating_admission(
        &self,
        subject: &AdmissionSubject<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Vec<String>, Status> {
        let configured = self.admission_config();
        let check = |cluster: &dyn Cluster| configured.policies.check(&subject.attributes(object, old), cluster);
        let checked = self.with_cluster(check).await?;
        let mut warnings = checked.warnings;
        self.annotate(checked.annotations);
        if let Some(refused) = checked.denied {
            return Err(denial_status(refused).with_warnings(&warnings));
        }
        let asked = configured
            .validating
            .iter()
            .map(|webhook| Box::pin(self.call_webhook(webhook, subject, (object, old), false)));
        let answers = configured.validating.iter().zip(join_all(asked.collect()).await);
        let answers = answers.filter_map(|(webhook, answer)| Some((webhook, answer.transpose()?)));
        let mut refusal = None;
        for (index, (webhook, answer)) in answers.enumerate() {
            match answer {
                Ok(WebhookOutcome::Admitted(admitted, _)) => warnings.extend(admitted.warnings),
                Ok(WebhookOutcome::FailedOpen) => {
                    self.annotate_failed_open(webhook, "validating", &format!("round_0_index_{index}"))
                }
                Err(mut status) => {
                    warnings.append(&mut status.warnings);
                    refusal = refusal.or(Some(status));
                }
            }
        }
        match refusal {
            Some(status) => Err(status.with_warnings(&warnings)),
            None => Ok(warnings),
        }
    }

    /// Calls one webhook. Returns None if it does not match the request.
    async fn call_webhook(
        &self,
        webhook: &Webhook,
        subject: &AdmissionSubject<'_>,
        (object, old): (Option<&Value>, Option<&Value>),
        mutating: bool,
    ) -> Result<Option<WebhookOutcome>, Status> {
        if !webhook.may_match(&subject.resource.group, &subject.resource.plural) {
            return Ok(None);
        }
        let refused = |refused| subject.rejection_status(refused, object);
        let wants = |cluster: &dyn Cluster| webhook.match_request(&subject.attributes(object, old), cluster);
        let found = self.with_cluster(wants).await?.map_err(refused)?;
        let Some(found) = found else { return Ok(None) };
        let uid = meta::uuid(self);
        let review = if found.kind == subject.kind {
            webhook.build_review(&uid, &subject.attributes(object, old), &found)
        } else {
            let mut seen = [object.cloned(), old.cloned()];
            for object in seen.iter_mut().flatten() {
                *object = self.convert(object, &found.kind).await?;
            }
            let [object, old] = seen;
            webhook.build_review(&uid, &subject.attributes(object.as_ref(), old.as_ref()), &found)
        };
        let posted = self.post_to_webhook(&webhook.target, review.into(), webhook.timeout).await;
        let answer = posted.map_err(|why| webhook.call_error(&format!("failed to call webhook: {why}")));
        let read = |answer: bytes::Bytes| {
            let read = webhook.decode_response(&uid, mutating, &answer);
            if !matches!(read, Err(Rejection::Failed(_))) && self.is_audited() {
                self.annotate(webhook.audit_annotations(&answer));
            }
            read
        };
        match answer.and_then(read) {
            Ok(admitted) => Ok(Some(WebhookOutcome::Admitted(admitted, found))),
            Err(Rejection::Failed(_)) if webhook.fails_open => Ok(Some(WebhookOutcome::FailedOpen)),
            Err(error) => Err(refused(error)),
        }
    }
}
