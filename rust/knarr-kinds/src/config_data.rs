//! ConfigMap and Secret: size limits, keys that must not be in both maps, `immutable`, and `stringData`.

use knarr_schema::library::Rule;
use knarr_schema::rules::immutable::semantic_eq;
use knarr_schema::rules::{NULL, Scope};
use knarr_schema::table::Row;
use knarr_schema::{FieldError, Natives};
use knarr_value::{Map, Value};

pub const NATIVES: Natives = Natives {
    rules: &[
        ("dataSize", Rule::Plain(validate_size)),
        ("dataImmutable", Rule::Plain(validate_immutable)),
        ("secretType", Rule::Plain(validate_secret_type)),
        ("secretWarnings", Rule::Plain(crate::certificate::warn_about_tls_secret)),
    ],
    defaults: &[("stringData", merge_string_data)],
    cells: &[("configmap.data", config_map_data_cell)],
    ..Natives::NONE
};

/// The maximum total size of all values in bytes.
const DATA_MAX: usize = 1024 * 1024;

fn base64_decoded_len(text: &str) -> usize {
    let padding = text.bytes().rev().take_while(|b| *b == b'=').count();
    (text.len() / 4 * 3).saturating_sub(padding)
}

/// Checks the total decoded size of the data, and that no key is in both `data` and `binaryData`.
fn validate_size(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let secret = scope.value.get("type").is_some();
    let mut total = 0;
    for (field, encoded) in [("data", secret), ("binaryData", true)] {
        for (_, value) in scope.get(field).entries() {
            let text = value.as_str().unwrap_or("");
            total += if encoded { base64_decoded_len(text) } else { text.len() };
        }
    }
    if !secret {
        for (key, _) in scope.get("binaryData").entries() {
            if scope.get("data").get(key).is_some() {
                let path = scope.path.field("data");
                let detail = "duplicate of key present in binaryData";
                errors.push(FieldError::invalid(path.key(key).text(), &key[..], detail));
            }
        }
    }
    if total > DATA_MAX {
        // As in Kubernetes, report the error on `data` for a Secret, and on the empty path for a ConfigMap.
        let path = if secret { scope.path.child("data") } else { "[]".into() };
        errors.push(FieldError::too_long(path, DATA_MAX));
    }
}

/// Rejects updates that change the data of an immutable object or make it mutable.
fn validate_immutable(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    let old = scope.old.unwrap_or(&NULL);
    if old.get("immutable").and_then(Value::as_bool) != Some(true) {
        return;
    }
    let detail = "field is immutable when `immutable` is set";
    if scope.get("immutable").as_bool() != Some(true) {
        errors.push(FieldError::forbidden(scope.path.child("immutable"), detail));
    }
    for field in ["data", "binaryData"] {
        if !semantic_eq(scope.get(field), old.get(field).unwrap_or(&NULL)) {
            errors.push(FieldError::forbidden(scope.path.child(field), detail));
        }
    }
}

/// Checks that a Secret has the keys that its type requires.
fn validate_secret_type(scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
    use base64::Engine;
    let path = scope.path.field("data");
    let value = |key: &str| scope.get("data").get(key).and_then(Value::as_str);
    let mut need = |key: &str| errors.push(FieldError::required(path.key(key).text(), ""));
    match scope.text("type") {
        "kubernetes.io/service-account-token" => {
            const NAME: &str = "kubernetes.io/service-account.name";
            if scope.value.path(&["metadata", "annotations", NAME]).and_then(Value::as_str).unwrap_or("").is_empty() {
                let metadata = scope.path.field("metadata");
                let path = metadata.field("annotations");
                errors.push(FieldError::required(path.key(NAME).text(), ""));
            }
        }
        "kubernetes.io/basic-auth" if value("username").is_none() && value("password").is_none() => {
            need("username");
            need("password");
        }
        "kubernetes.io/ssh-auth" if value("ssh-privatekey").unwrap_or("").is_empty() => need("ssh-privatekey"),
        "kubernetes.io/tls" => {
            for key in ["tls.crt", "tls.key"] {
                if value(key).is_none() {
                    need(key);
                }
            }
        }
        kind @ ("kubernetes.io/dockercfg" | "kubernetes.io/dockerconfigjson") => {
            let key = if kind.ends_with("json") { ".dockerconfigjson" } else { ".dockercfg" };
            let Some(text) = value(key) else { return need(key) };
            let bytes = base64::engine::general_purpose::STANDARD.decode(text).unwrap_or_default();
            let detail = match knarr_value::json::parse(&bytes) {
                Ok(parsed) if parsed.value.as_map().is_some() => return,
                Ok(_) => "json: cannot unmarshal into Go value of type map[string]interface {}".to_string(),
                Err(error) => error.to_string(),
            };
            errors.push(FieldError::invalid(path.key(key).text(), "<secret contents redacted>", detail));
        }
        _ => {}
    }
}

/// Converts a Secret's `stringData`, which is write-only, to base64 in `data`. Kubernetes does this while decoding,
/// before field owners are determined.
fn merge_string_data(secret: &mut Value) {
    use base64::Engine;
    let Some(map) = secret.as_map_mut() else { return };
    let Some(Value::Map(texts)) = map.remove("stringData") else { return };
    if texts.is_empty() {
        return;
    }
    let mut data = match map.remove("data") {
        Some(Value::Map(data)) => data,
        _ => Map::new(),
    };
    for (key, text) in texts {
        let bytes = base64::engine::general_purpose::STANDARD.encode(text.as_str().unwrap_or(""));
        data.insert(key, Value::from(bytes));
    }
    map.insert("data", Value::Map(data));
}

fn config_map_data_cell(row: &Row<'_>) -> Value {
    let len = |key: &str| row.object.get(key).and_then(Value::as_map).map_or(0, |m| m.len() as i64);
    (len("data") + len("binaryData")).into()
}
