//! TaintNodesByCondition: a new node gets a taint, so that no pods are scheduled to it until it is ready. The node
//! lifecycle controller removes the taint.

use knarr_schema::admission::{AdmissionRequest, Denial, Operation, Plugin, Reads, append_to_list_at};
use knarr_value::{Value, value};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaintNodesByCondition {
    /// The key of the taint; its effect is NoSchedule.
    not_ready: String,
}

impl Plugin for TaintNodesByCondition {
    fn mutate(&self, request: &AdmissionRequest<'_>, node: &mut Value, _: Reads<'_>) -> Result<(), Denial> {
        if request.operation != Operation::Create || !request.subresource.is_empty() {
            return Ok(());
        }
        let taints = node.list_at(&["spec", "taints"]);
        let same =
            |taint: &Value| taint.str_at(&["key"]) == self.not_ready && taint.str_at(&["effect"]) == "NoSchedule";
        if !taints.iter().any(same) {
            append_to_list_at(
                node,
                &["spec"],
                "taints",
                value!({ "key": (self.not_ready.as_str()), "effect": "NoSchedule" }),
            );
        }
        Ok(())
    }
}
