//! DenyServiceExternalIPs: an admission plugin that lets Services keep or drop their `externalIPs`, but not get new ones.

use knarr_schema::admission::{AdmissionRequest, Denial, Operation, Plugin, Reads};
use knarr_value::Value;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DenyExternalIps {}

fn external_ips(service: &Value) -> &[Value] {
    service.path(&["spec", "externalIPs"]).and_then(Value::as_list).unwrap_or_default()
}

impl Plugin for DenyExternalIps {
    fn validate(&self, request: &AdmissionRequest<'_>, object: &Value, _reads: Reads<'_>) -> Result<(), Denial> {
        if request.operation == Operation::Delete || !request.subresource.is_empty() {
            return Ok(());
        }
        let before = request.old.map_or_default(external_ips);
        match external_ips(object).iter().all(|address| before.contains(address)) {
            true => Ok(()),
            false => Err(request.forbidden(object, format_args!("Use of external IPs is denied by admission control"))),
        }
    }
}
