//! Runs a kind's hooks and admission plugins, and reads the objects that the plugins request.

use std::sync::Arc;

use knarr_admission::param_access;
use knarr_base::{Revision, User};
use knarr_schema::admission::Operation;
use knarr_schema::{AdmissionRequest, CompiledKind, Denial, FieldError, HookSteps, ObjectQuery, Pass};
use knarr_value::{Str, Value};

use crate::admission_context::AdmissionContext;
use crate::hooks::{HookCall, HookResult};
use crate::machinery::Machinery;
use crate::registry::{KindEntry, Registry};
use crate::request::{Request, Verb};
use crate::status::{Cause, Status};
use crate::write::commit::{PluginInputs, ReadSet, invalid_object_status};
use crate::write::meta;

/// Caches a request's hook results, so that a retry calls a hook again only if its input has changed.
#[derive(Default)]
pub(crate) struct HookCache(Vec<(HookCall, HookResult)>);

impl Machinery {
    /// Runs the mutating admission plugins on `value`, and adds what they read to `reads`. `suffix` is the random part of
    /// any names that they generate.
    pub(crate) fn admit(
        &self,
        request: &Request,
        operation: Operation,
        value: &mut Value,
        old: Option<&Value>,
        suffix: &str,
        reads: &mut ReadSet,
    ) -> Result<(), Status> {
        let admission = admission_request(request, operation, old, suffix);
        let found = self.read_plugin_inputs(&request.kind.compiled, Pass::Mutate, &admission, value, reads)?;
        request.kind.compiled.admit_mutating(&admission, value, &found).map_err(denial_status)?;
        if operation != Operation::Delete {
            self.mutate_by_behavior(&request.kind, value, old, &request.subresource);
        }
        Ok(())
    }

    pub(crate) fn mutate_by_behavior(
        &self,
        entry: &KindEntry,
        new: &mut Value,
        old: Option<&Value>,
        subresource: &str,
    ) {
        if let Some(behavior) = entry.compiled.behavior() {
            behavior.mutate(self, new, old, subresource, self.clock.wall());
        }
    }

    /// Runs the admission plugins on an object that is never stored, such as a TokenRequest. The tuple identifies the
    /// parent object and its subresource.
    pub fn admit_unstored(
        &self,
        user: &User,
        ((group, plural), subresource, namespace, name): ((&str, &str), &str, &str, &str),
        value: &mut Value,
    ) -> Result<(), Status> {
        let registry = self.registry();
        let kind = &registry.find_storage_version(group, plural).ok_or_else(Status::no_such_path)?.compiled;
        let admission = AdmissionRequest {
            operation: Operation::Create,
            group,
            resource: plural,
            subresource,
            namespace,
            name,
            user,
            old: None,
            suffix: "",
        };
        let mut reads = ReadSet::default();
        for pass in [Pass::Mutate, Pass::Validate] {
            let found = self.read_plugin_inputs(kind, pass, &admission, value, &mut reads)?;
            match pass {
                Pass::Mutate => kind.admit_mutating(&admission, value, &found),
                _ => kind.admit_validating(&admission, value, &found),
            }
            .map_err(denial_status)?;
        }
        Ok(())
    }

    /// Runs the validating admission plugins on an object that has passed validation or is being deleted.
    pub(crate) fn validate_admission(
        &self,
        request: &Request,
        operation: Operation,
        value: &Value,
        old: Option<&Value>,
        reads: &mut ReadSet,
    ) -> Result<(), Status> {
        let admission = admission_request(request, operation, old, "");
        let found = self.read_plugin_inputs(&request.kind.compiled, Pass::Validate, &admission, value, reads)?;
        if operation != Operation::Delete && self.is_audited() {
            let mut own = ReadSet { found: reads.found.clone(), ..ReadSet::default() };
            let found = self.read_plugin_inputs(&request.kind.compiled, Pass::Warn, &admission, value, &mut own)?;
            let plugins = request.kind.compiled.plugins();
            self.annotate(plugins.flat_map(|plugin| plugin.annotations(&admission, value, &found)).collect());
        }
        request.kind.compiled.admit_validating(&admission, value, &found).map_err(denial_status)
    }

    /// The plugins' warnings for the client about an object that would be stored.
    pub(crate) fn admission_warnings(
        &self,
        request: &Request,
        operation: Operation,
        value: &Value,
        old: Option<&Value>,
        reads: &ReadSet,
    ) -> Result<Vec<String>, Status> {
        let admission = admission_request(request, operation, old, "");
        // Use a separate read set: objects read only for warnings need not stay unchanged until the commit.
        let mut own = ReadSet { found: reads.found.clone(), ..ReadSet::default() };
        let found = self.read_plugin_inputs(&request.kind.compiled, Pass::Warn, &admission, value, &mut own)?;
        let plugins = request.kind.compiled.plugins();
        Ok(plugins.flat_map(|plugin| plugin.warnings(&admission, value, &found)).collect())
    }

    /// Reads the objects that the plugins need in one pass, and adds them to the transaction's read set.
    pub(crate) fn read_plugin_inputs(
        &self,
        kind: &CompiledKind,
        pass: Pass,
        admission: &AdmissionRequest<'_>,
        value: &Value,
        reads: &mut ReadSet,
    ) -> Result<PluginInputs, Status> {
        let mut wanted = kind.admission_reads(pass, admission, value);
        let mut found: PluginInputs = Vec::with_capacity(wanted.len());
        let mut done = Vec::new();
        while !wanted.is_empty() {
            let registry = self.registry();
            for read in &wanted {
                self.read_plugin_input_once(&registry, read, &mut found, reads)?;
            }
            done.append(&mut wanted);
            kind.plugins().for_each(|plugin| plugin.dependent_reads(pass, admission, value, &found, &mut wanted));
            wanted.retain(|read| !done.contains(read));
        }
        Ok(found)
    }

    /// Reads the objects of one query, or reuses the result if an earlier admission pass ran the same query.
    fn read_plugin_input_once(
        &self,
        registry: &Registry,
        read: &ObjectQuery,
        found: &mut PluginInputs,
        reads: &mut ReadSet,
    ) -> Result<(), Status> {
        if let Some((_, known)) = reads.found.iter().find(|(known, _)| known == read) {
            found.extend(known.iter().cloned());
            return Ok(());
        }
        let begin = found.len();
        let guards = if read.is_guarded { &mut *reads } else { &mut ReadSet::default() };
        self.read_plugin_input(registry, read, found, guards)?;
        reads.found.push((read.clone(), found[begin..].to_vec()));
        Ok(())
    }

    pub(super) fn read_plugin_input(
        &self,
        registry: &Registry,
        read: &ObjectQuery,
        found: &mut PluginInputs,
        reads: &mut ReadSet,
    ) -> Result<(), Status> {
        let Some(entry) = registry.find_storage_version(&read.group, &read.resource) else {
            found.push((read.clone(), None));
            return Ok(());
        };
        if read.name.is_empty() {
            return self.read_plugin_input_list(entry, read, found, reads);
        }
        let key = entry.key(&read.namespace, &read.name);
        let record = self.get_record(&key)?;
        let object = record.as_ref().map(|record| self.parsed.get(entry, &key, record)).transpose()?;
        reads.keys.push((key, record.map_or(Revision(0), |record| record.mod_revision)));
        found.push((read.clone(), object));
        Ok(())
    }

    /// Reads all objects of the kind that `wanted` names. If `wanted` has a namespace, reads only that namespace.
    fn read_plugin_input_list(
        &self,
        entry: &KindEntry,
        wanted: &ObjectQuery,
        found: &mut PluginInputs,
        reads: &mut ReadSet,
    ) -> Result<(), Status> {
        let (from, to) = entry.range(&wanted.namespace);
        let (records, revision) = self.read_records(entry, &wanted.namespace)?;
        for (key, record) in &records {
            let (namespace, name) = entry.split_key(key);
            let object = self.parsed.get(entry, key, record)?;
            found.push((ObjectQuery::new(&wanted.group, &wanted.resource, namespace, name), Some(object)));
        }
        reads.ranges.push((from, to, revision));
        Ok(())
    }

    /// Rejects a validated write that escalates privileges, or names policy parameters that the user cannot read.
    pub(crate) fn check_escalation(&self, request: &Request, new: &Value, old: Option<&Value>) -> Result<(), Status> {
        let (user, kind) = (&request.user, &request.kind.compiled);
        self.guard.get().map_or(Ok(()), |guard| guard.may_write(request, new, old))?;
        if !matches!(kind.group.as_str(), "admissionregistration.k8s.io" | "apiextensions.k8s.io") {
            return Ok(());
        }
        let refused = param_access::check_param_access(&kind.kind, new, old, user, &AdmissionContext(self));
        refused.map_or(Ok(()), |error| Err(invalid_object_status(&request.kind, meta::name(new), &[error])))
    }

    /// Calls the kind's hook for a step, if there is one. Reuses the cached result of a call with the same input.
    /// Applies the hook's changes to the object, and returns its errors.
    pub(crate) async fn call_hook(
        &self,
        request: &Request,
        step: HookSteps,
        operation: Verb,
        value: &mut Value,
        old: Option<&Value>,
        hook_cache: &mut HookCache,
    ) -> Result<Vec<FieldError>, Status> {
        if !request.kind.compiled.hooks.contains(step) {
            return Ok(Vec::new());
        }
        let same = |call: &HookCall| call.step == step && call.new == *value && call.old.as_ref() == old;
        let result = match hook_cache.0.iter().find(|(call, _)| same(call)) {
            Some((_, result)) => result.clone(),
            None => {
                let call = HookCall {
                    kind: Arc::clone(&request.kind),
                    step,
                    operation,
                    namespace: request.namespace.clone(),
                    name: Str::from(meta::name(value)),
                    subresource: request.subresource.clone(),
                    user: Arc::clone(&request.user),
                    new: value.clone(),
                    old: old.cloned(),
                    dry_run: !request.options.dry_run.is_empty(),
                };
                let result = self.hooks.call(vec![call.clone()]).await.pop();
                let result = result.unwrap_or_else(|| Err(Status::internal("a hook gave no answer")))?;
                hook_cache.0.push((call, result.clone()));
                result
            }
        };
        if let Some(object) = result.object {
            // Decode the hook's object again. A wrong type is a bug in the hook, so report it as an internal error.
            *value = request
                .kind
                .compiled
                .decode(object)
                .map_err(|error| {
                    Status::internal(format_args!(
                        "the hook {} gave no object of its kind: {error}",
                        step.names().join(",")
                    ))
                })?
                .value;
        }
        Ok(result.errors)
    }
}

pub(crate) fn admission_request<'a>(
    request: &'a Request,
    operation: Operation,
    old: Option<&'a Value>,
    suffix: &'a str,
) -> AdmissionRequest<'a> {
    AdmissionRequest {
        operation,
        group: &request.kind.compiled.group,
        resource: &request.kind.compiled.plural,
        subresource: &request.subresource,
        namespace: &request.namespace,
        name: &request.name,
        user: &request.user,
        old,
        suffix,
    }
}

pub(crate) fn denial_status(denied: Denial) -> Status {
    let mut status = Status::other(denied.code, denied.reason, denied.message);
    if denied.resource.is_empty() && denied.causes.is_empty() {
        return status;
    }
    let details = status.details.get_or_insert_default();
    details.name = denied.name.to_string();
    details.group = denied.group.to_string();
    details.kind = denied.resource.to_string();
    details.causes =
        denied.causes.into_iter().map(|(reason, message, field)| Cause { reason, message, field }).collect();
    status
}
