//! Applies the patches of MutatingAdmissionPolicies to the object of a request.
//!
//! Source: apiserver `pkg/admission/plugin/policy/mutating`.

use std::collections::BTreeSet;

use knarr_admission::mutation::{self, Failures, Invocation, MutationError, PatchType};
use knarr_admission::{Attributes, Kind, Operation, read_namespace_object};
use knarr_base::limits::REQUEST_BODY_BYTES_MAX;
use knarr_metrics::{Family, Histogram, write_header, write_sample};
use knarr_schema::decode::decode;
use knarr_schema::ownership::merge_configuration;
use knarr_schema::patch::json_patch;
use knarr_value::{Value, json};

use crate::admission_context::AdmissionContext;
use crate::encode::object::with_type_meta;
use crate::machinery::Machinery;
use crate::status::Status;
use crate::versions::schema_of;
use crate::write::admit::denial_status;

/// The maximum size of an object between two mutations. It leaves room for defaults and managedFields.
const OBJECT_BYTES_MAX: usize = 2 * REQUEST_BODY_BYTES_MAX;

static DURATIONS: Family<Histogram, 3> =
    Family::new(["error_type", "policy", "policy_binding"], || Histogram::new(&[0.000_000_5, 0.001, 0.01, 0.1, 1.0]));

/// The count and duration of the mutations in this process, in Prometheus' text format.
pub fn mutation_metrics() -> String {
    const TOTAL: &str = "apiserver_mutating_admission_policy_check_total";
    const SECONDS: &str = "apiserver_mutating_admission_policy_check_duration_seconds";
    let mut text = String::new();
    write_header(&mut text, TOTAL, "counter", "Mutations that admission policies have evaluated.");
    DURATIONS.for_each(|labels, durations| write_sample(&mut text, TOTAL, labels, durations.count()));
    write_header(&mut text, SECONDS, "histogram", "Time to evaluate and apply one mutation.");
    DURATIONS.for_each(|labels, durations| durations.write(&mut text, SECONDS, labels));
    text
}

enum PatchFailure {
    /// The policy's `failurePolicy` decides whether the request fails.
    Policy(MutationError),
    /// The request fails in any case.
    Request(Status),
}

fn policy_failure(why: impl ToString) -> PatchFailure {
    PatchFailure::Policy(MutationError::invalid(why))
}

fn no_type_message(kind: &Kind) -> String {
    format!("no corresponding type for {kind}")
}

impl Machinery {
    /// Runs one round of policies, and returns the object if any patch was applied. The first round records in
    /// `reinvocable` which invocations may run again in the second round.
    pub(crate) async fn run_mutating_policies(
        &self,
        request: &Attributes<'_>,
        is_second_round: bool,
        reinvocable: &mut BTreeSet<String>,
    ) -> Result<Option<Value>, Status> {
        let Some(original) = request.object else { return Ok(None) };
        let (configured, cluster) = (self.admission_config(), AdmissionContext(self));
        let policies = &configured.mutating_policies;
        let (invocations, mut failures) =
            self.with_cluster(|cluster| mutation::select(policies, request, cluster)).await?;
        let mut mutated: Option<Value> = None;
        for invocation in &invocations {
            let (kind, current) = (&invocation.version.kind, mutated.as_ref().unwrap_or(original));
            let mut converted = [None, None];
            for (slot, object) in converted.iter_mut().zip([Some(current), request.old]) {
                if let Some(object) = object.filter(|_| *kind != request.kind) {
                    *slot = Some(self.convert(object, kind).await?);
                }
            }
            let (object, old) = (converted[0].as_ref().unwrap_or(current), converted[1].as_ref().or(request.old));
            let seen = Attributes { object: Some(object), old, ..request.clone() };
            let holds = invocation.conditions_hold(&seen, &cluster).inspect_err(|why| failures.report(invocation, why));
            let key = invocation.reinvocation_key();
            if holds != Ok(true) || (is_second_round && !key.as_ref().is_some_and(|key| reinvocable.contains(key))) {
                continue;
            }
            reinvocable.extend(key);
            match self.apply_mutations(invocation, &seen, object, &mut failures)? {
                Some(new) if *kind == request.kind => mutated = Some(new),
                Some(new) => mutated = Some(self.convert(&new, &request.kind).await?),
                None => {}
            }
        }
        failures.into_denial(request).map_or(Ok(mutated), |denial| Err(denial_status(denial)))
    }

    /// Applies a policy's mutations in order. Returns None if all of them have failed.
    fn apply_mutations(
        &self,
        invocation: &Invocation<'_>,
        request: &Attributes<'_>,
        original: &Value,
        failures: &mut Failures,
    ) -> Result<Option<Value>, Status> {
        let cluster = AdmissionContext(self);
        let namespace = read_namespace_object(request, &cluster).map_err(|denial| denial_status(*denial))?;
        let mut mutated: Option<Value> = None;
        for mutation in invocation.mutations() {
            let (start, object) = (self.clock.now(), mutated.as_ref().unwrap_or(original));
            let seen = Attributes { object: Some(object), ..request.clone() };
            let patch = invocation.compute_patch(mutation, &seen, &namespace, &cluster).map_err(PatchFailure::Policy);
            let result = patch.and_then(|patch| {
                let kind = &invocation.version.kind;
                match self.apply_policy_patch(kind, object, mutation.patch_type, &patch)? {
                    new if new == *object => Ok(new),
                    _ if request.operation == Operation::Connect => {
                        Err(policy_failure("changing the options of a stream is not supported"))
                    }
                    new => self.normalize_mutated(kind, new, mutation.patch_type),
                }
            });
            let label = match &result {
                Ok(_) => "no_error",
                Err(PatchFailure::Policy(error)) => error.label,
                Err(PatchFailure::Request(_)) => "invalid_error",
            };
            let seconds = self.clock.now().0.saturating_sub(start.0) as f64 / 1e9;
            DURATIONS.with([label, invocation.policy_name(), invocation.binding], |all| all.observe(seconds));
            match result {
                Ok(new) => mutated = Some(new),
                Err(PatchFailure::Policy(error)) => failures.report(invocation, &error.message),
                Err(PatchFailure::Request(status)) => return Err(status),
            }
        }
        Ok(mutated)
    }

    fn apply_policy_patch(
        &self,
        kind: &Kind,
        object: &Value,
        patch_type: PatchType,
        patch: &Value,
    ) -> Result<Value, PatchFailure> {
        if patch_type == PatchType::JsonPatch {
            return match json_patch(object.clone(), patch) {
                // A `test` operation is a condition: if it fails, skip the patch without an error.
                Err(error) if error.is_failed_test() => Ok(object.clone()),
                patched => patched.map_err(|error| policy_failure(format!("JSON Patch: {error}"))),
            };
        }
        let registry = self.registry();
        let merged = match registry.by_kind(&kind.group, &kind.version, &kind.kind) {
            Some(entry) => merge_configuration(schema_of(&entry.compiled), object, &with_type_meta(kind, patch)),
            // Some kinds, such as Scale, occur only in subresources. As in Kubernetes, they need a JSON patch.
            None => Err(format!("failed to convert patch object to typed object: {}", no_type_message(kind))),
        };
        merged.map_err(|why| policy_failure(format!("error applying patch: {why}")))
    }

    /// Decodes a patched object and sets its defaults, which the next mutation sees.
    fn normalize_mutated(&self, kind: &Kind, object: Value, patch_type: PatchType) -> Result<Value, PatchFailure> {
        if json::to_vec(&object).len() > OBJECT_BYTES_MAX {
            return Err(policy_failure("the mutated object is too large"));
        }
        let registry = self.registry();
        let compiled = registry.by_kind(&kind.group, &kind.version, &kind.kind).map(|entry| &entry.compiled);
        let decoded = match compiled {
            Some(compiled) => compiled.decode(object),
            None => {
                let id = self.types.id_of_kind(&kind.group, &kind.version, &kind.kind);
                decode(&self.types, id.ok_or_else(|| policy_failure(no_type_message(kind)))?, &kind.kind, object)
            }
        };
        let mut decoded = decoded.map_err(|error| match patch_type {
            PatchType::JsonPatch => PatchFailure::Request(Status::internal(error)),
            PatchType::ApplyConfiguration => policy_failure(format!(
                "unable to convert unstructured object to {kind}: {}",
                error.converter_message()
            )),
        })?;
        if !decoded.unknown.is_empty() && compiled.is_none_or(|compiled| compiled.custom.is_none()) {
            let why = format!("strict decoding error: {}", decoded.unknown.join(", "));
            return Err(PatchFailure::Request(Status::internal(why)));
        }
        if let Some(compiled) = compiled {
            compiled.apply_defaults(&mut decoded.value);
        }
        Ok(with_type_meta(kind, &decoded.value))
    }
}
