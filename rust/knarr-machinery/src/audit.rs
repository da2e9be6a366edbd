//! Passes a request's decoded body and its admission annotations to the audit log.

use knarr_admission::Webhook;
use knarr_value::{Value, json, value};

use crate::hooks::RequestBody;
use crate::machinery::Machinery;
use crate::registry::KindEntry;

impl Machinery {
    /// Whether the current request is audited. If not, its audit annotations are dropped.
    pub(crate) fn is_audited(&self) -> bool {
        self.guard.get().is_some_and(|guard| guard.is_audited())
    }

    pub(crate) fn audit_body(&self, body: RequestBody<'_>) {
        if let Some(guard) = self.guard.get() {
            guard.record_body(body);
        }
    }

    pub(crate) fn audit_object(&self, entry: &KindEntry, object: &Value) {
        self.audit_body(RequestBody::Object { api_version: &entry.api_version, kind: &entry.compiled.kind, object });
    }

    /// Records the call of a mutating webhook, and its patch. `position` looks like `round_0_index_0`.
    pub(crate) fn annotate_mutation(&self, webhook: &Webhook, position: &str, mutated: bool, patch: Option<&Value>) {
        if !self.is_audited() {
            return;
        }
        let annotation = |prefix: &str, fields: Vec<(&str, Value)>| {
            let mut about =
                value!({ "configuration": (webhook.configuration.as_str()), "webhook": (webhook.name.as_str()) });
            fields.into_iter().for_each(|(name, field)| about.set_path(&[name], field));
            (
                format!("{prefix}.webhook.admission.k8s.io/{position}"),
                String::from_utf8_lossy_owned(json::to_vec(&about)),
            )
        };
        let mut annotations = vec![annotation("mutation", vec![("mutated", mutated.into())])];
        if let Some(mut patch) = patch.cloned() {
            let operations = patch.as_list_mut().into_iter().flatten();
            operations.filter_map(Value::as_map_mut).for_each(|operation| operation.sort_keys());
            annotations.push(annotation("patch", vec![("patch", patch), ("patchType", "JSONPatch".into())]));
        }
        self.annotate(annotations);
    }

    /// Records that a webhook failed under `failurePolicy: Ignore`. `role` is `mutation` or `validating`.
    pub(crate) fn annotate_failed_open(&self, webhook: &Webhook, role: &str, position: &str) {
        self.annotate(vec![(format!("failed-open.{role}.webhook.admission.k8s.io/{position}"), webhook.name.clone())]);
    }
}
