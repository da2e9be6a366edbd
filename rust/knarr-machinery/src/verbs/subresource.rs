//! Serves the subresources status and scale. Also serves subresources where a POST changes the parent object, such as a
//! pod's binding.

use std::sync::Arc;

use knarr_admission::{Kind, Operation, resource_and_kind};
use knarr_base::{BoxFuture, Term, User};
use knarr_value::Value;

use crate::encode::answer;
use crate::encode::object::{self, with_type_meta};
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Options, Request, Response, Verb};
use crate::status::Status;
use crate::verbs::list;
use crate::verbs::patch;
use crate::verbs::scale;
use crate::verbs::update;
use crate::write::authors::Origin;
use crate::write::body;
use crate::write::commit::{self, CommitOutcome, ExtraOps, ReadSet, WRITE_ATTEMPTS_MAX, refusal_status};
use crate::write::meta;
use crate::write::webhooks::AdmissionSubject;

pub(crate) async fn handle(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    let entry = &request.kind;
    let refused = || Status::method_not_supported(entry.name(), request.verb.as_str());
    let info = entry.compiled.subresource(&request.subresource).ok_or_else(Status::no_such_path)?;
    // Reject a cold subresource, which Python serves. Such a request gets here only if the Python route is missing.
    if info.cold || !info.verbs.iter().any(|verb| verb == request.verb.as_str()) {
        return Err(refused());
    }
    if let Some(scale) = &info.scale {
        return match request.verb {
            Verb::Get => scale::get(machinery, request, scale).await,
            Verb::Update => scale::update(machinery, request, scale).await,
            Verb::Patch => scale::patch(machinery, request, scale).await,
            _ => Err(refused()),
        };
    }
    match request.verb {
        Verb::Create => create(machinery, request, entry, &request.subresource).await,
        Verb::Get => list::get(machinery, request).await,
        Verb::Update => update::update(machinery, request).await,
        Verb::Patch => patch::patch(machinery, request).await,
        _ => Err(refused()),
    }
}

/// Handles a POST to a subresource, such as a binding. The parent object is named in the path or, for a collection
/// path, in the body.
pub(crate) async fn create(
    machinery: &Machinery,
    request: &Request,
    entry: &KindEntry,
    subresource: &str,
) -> Result<Response, Status> {
    let options = body::validate_write_options(Verb::Create, &request.options, false)?;
    let info = entry.compiled.subresource(subresource).ok_or_else(Status::no_such_path)?;
    let types = &machinery.types;
    let id = types.id_of_kind(&info.group, &info.version, &info.kind);
    let type_name = id.map_or("", |id| types.get(id).name.as_str());
    let mut body = body::decode_typed(machinery, type_name, &info.kind, &request.body, &request.content_type)?;
    let api_version =
        if info.group.is_empty() { info.version.to_string() } else { format!("{}/{}", info.group, info.version) };
    machinery.audit_body(crate::RequestBody::Object { api_version: &api_version, kind: &info.kind, object: &body });
    if request.name.is_empty() && meta::name(&body).is_empty() {
        return Err(Status::bad_request("Name parameter required."));
    }
    if !request.name.is_empty() && meta::name(&body) != request.name {
        return Err(Status::bad_request(format!("name in URL does not match name in {} object", info.kind)));
    }
    let namespace = meta::text(&body, "namespace");
    if !namespace.is_empty() && namespace != request.namespace {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    meta::set(&mut body, "namespace", request.namespace.as_str());
    if options.dry_run {
        machinery.barrier().await?;
    }
    // As in Kubernetes, a POST to a collection path skips the kind's built-in mutation.
    if !request.subresource.is_empty() {
        machinery.mutate_by_behavior(entry, &mut body, None, subresource);
    }
    let warnings =
        machinery.admit_subresource_create(entry, subresource, &request.user, &request.options, &mut body).await?;
    let origin = Origin::of(request).for_subresource(entry, subresource);
    let changed =
        machinery.apply_subresource(entry, subresource, &body, origin, request.options.term, options.dry_run).await;
    changed.map_err(|status| status.with_warnings(&warnings))?;
    Ok(answer::status_response(&Status::created(), request.accept, request.options.pretty, warnings))
}

impl Machinery {
    /// Creates a subresource, such as a binding, for each object that `bodies` name. Results are in the same order.
    ///
    /// Each create is a separate transaction and can fail alone, but all share one fsync. Each has its own revision, so
    /// a watch can resume between any two. The transactions fail unless `term` is the leader's current term. There is
    /// no authorization check: `user` is only shown to webhooks and policies.
    pub fn create_subresources(
        self: &Arc<Self>,
        term: Term,
        (group, plural): (&str, &str),
        subresource: &'static str,
        user: &Arc<User>,
        bodies: Vec<Value>,
    ) -> BoxFuture<Vec<Result<(), Status>>> {
        let Some(entry) = self.registry().find_storage_version(group, plural).cloned() else {
            return Box::pin(std::future::ready(bodies.iter().map(|_| Err(Status::no_such_path())).collect()));
        };
        let all = bodies
            .into_iter()
            .map(|mut body| {
                let (machinery, entry, user) = (Arc::clone(self), Arc::clone(&entry), Arc::clone(user));
                Box::pin(async move {
                    machinery.mutate_by_behavior(&entry, &mut body, None, subresource);
                    machinery
                        .admit_subresource_create(&entry, subresource, &user, &Options::default(), &mut body)
                        .await?;
                    let origin = Origin::in_process(user).for_subresource(&entry, subresource);
                    machinery.apply_subresource(&entry, subresource, &body, origin, Some(term), false).await
                })
            })
            .collect();
        Box::pin(commit::join_all(all))
    }

    /// Asks webhooks and policies about the creation of a subresource. Returns warnings.
    async fn admit_subresource_create(
        &self,
        entry: &KindEntry,
        subresource: &str,
        user: &User,
        options: &Options,
        body: &mut Value,
    ) -> Result<Vec<String>, Status> {
        let compiled = &entry.compiled;
        if !self.has_webhooks_or_policies(&compiled.group, &compiled.plural) {
            return Ok(Vec::new());
        }
        let info = compiled.subresource(subresource).ok_or_else(Status::no_such_path)?;
        let kind = Kind { group: info.group.clone(), version: info.version.clone(), kind: info.kind.clone() };
        let mut object = Some(with_type_meta(&kind, body));
        let subject = AdmissionSubject {
            operation: Operation::Create,
            resource: resource_and_kind(compiled).0,
            subresource,
            kind,
            namespace: meta::text(body, "namespace"),
            name: meta::name(body),
            user,
            dry_run: !options.dry_run.is_empty(),
            options: options.to_value(Operation::Create),
        };
        let warnings = self.run_webhooks_and_policies(&subject, &mut object, None).await?;
        *body = object.unwrap_or_default();
        Ok(warnings)
    }

    /// Applies a created subresource, such as a Binding, to its parent object.
    async fn apply_subresource(
        &self,
        entry: &KindEntry,
        subresource: &str,
        body: &Value,
        origin: Origin,
        term: Option<Term>,
        dry_run: bool,
    ) -> Result<(), Status> {
        let name = meta::name(body);
        let refuse = |refusal| refusal_status(entry, subresource, name, refusal);
        let behavior = entry.compiled.behavior().ok_or_else(Status::no_such_path)?;
        let reads = ReadSet { term, origin: Some(origin), ..ReadSet::default() };
        let key = entry.key(meta::text(body, "namespace"), name);
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let record = self.get_record(&key)?.ok_or_else(|| Status::not_found(entry.name(), name))?;
            let mut object = object::decode_record(entry, &record)?;
            behavior
                .create_subresource(subresource, body, &mut object, &self.types, self.clock.wall())
                .map_err(refuse)?;
            if dry_run {
                return Ok(());
            }
            meta::canonicalize(&mut object);
            let stored = self.to_stored(entry, &object).await?;
            match self.commit(&key, record.mod_revision, Some(stored), &reads, ExtraOps::default()).await? {
                CommitOutcome::Done(_) => return Ok(()),
                CommitOutcome::TooLarge => return Err(Status::too_large_for_store()),
                CommitOutcome::Changed(_) | CommitOutcome::Stale => {}
            }
        }
        Err(Status::stale_version_conflict(entry.name(), name))
    }
}
