//! DefaultTolerationSeconds: a pod stays 300 s on a node that is not ready or unreachable, unless it has its own
//! tolerations.

use knarr_schema::admission::{AdmissionRequest, Denial, Operation, Plugin, Reads, append_to_list_at};
use knarr_value::{Value, value};
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DefaultTolerationSeconds {
    #[serde(default = "default_seconds")]
    not_ready_seconds: i64,
    #[serde(default = "default_seconds")]
    unreachable_seconds: i64,
}

fn default_seconds() -> i64 {
    300
}

impl Plugin for DefaultTolerationSeconds {
    fn mutate(&self, request: &AdmissionRequest<'_>, pod: &mut Value, _: Reads<'_>) -> Result<(), Denial> {
        if !request.subresource.is_empty() || request.operation == Operation::Delete {
            return Ok(());
        }
        let taints = [
            ("node.kubernetes.io/not-ready", self.not_ready_seconds),
            ("node.kubernetes.io/unreachable", self.unreachable_seconds),
        ];
        let tolerates = |pod: &Value, taint: &str| {
            let list = pod.list_at(&["spec", "tolerations"]);
            list.iter().any(|one| {
                let text = |name: &str| one.get(name).and_then(Value::as_str).unwrap_or("");
                (text("key") == taint || text("key").is_empty())
                    && (text("effect") == "NoExecute" || text("effect").is_empty())
            })
        };
        let missing = taints.map(|(taint, seconds)| (!tolerates(pod, taint)).then_some((taint, seconds)));
        for (taint, seconds) in missing.into_iter().flatten() {
            let toleration =
                value!({"key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
            append_to_list_at(pod, &["spec"], "tolerations", toleration);
        }
        Ok(())
    }
}
