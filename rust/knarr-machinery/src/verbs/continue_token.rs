//! Continue tokens of paged lists. The format is that of apiserver's `pkg/storage/continue.go`: base64url of
//! `{"v":"meta.k8s.io/v1","rv":7,"start":"default/x\u0000"}`. Clients should not rely on this format, but tests and
//! tools do.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use knarr_value::{Value, value};

use crate::status::Status;

/// The position at which a list continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContinueToken {
    /// The revision of the first page; negative for a list that continues with the current state.
    pub revision: i64,
    /// The first key of the next page, without the resource's prefix: `namespace/name\0`.
    pub start: String,
    /// The number of remaining objects, if it is known; this is an extension of this server.
    pub left: Option<i64>,
}

impl ContinueToken {
    pub fn encode(&self) -> String {
        let mut token = value!({"v": "meta.k8s.io/v1", "rv": (self.revision), "start": (self.start.as_str())});
        if let Some(left) = self.left {
            token.set_path(&["left"], left);
        }
        URL_SAFE_NO_PAD.encode(knarr_value::json::to_vec(&token))
    }

    /// Decodes a continue token. Errors: 400 with Kubernetes' message if it is malformed.
    pub fn decode(token: &str) -> Result<Self, Status> {
        let invalid =
            |why: &str| Status::bad_request(format!("invalid continue token: continue key is not valid: {why}"));
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|error| {
            let at = match error {
                base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => {
                    at
                }
                _ => token.len(),
            };
            invalid(&format!("illegal base64 data at input byte {at}"))
        })?;
        let parsed = knarr_value::json::parse(&bytes).map_err(|error| invalid(&error.to_string()))?.value;
        let version = parsed.str_at(&["v"]);
        if version != "meta.k8s.io/v1" {
            return Err(invalid(&format!("server does not recognize this encoded version {version}")));
        }
        let revision = parsed.get("rv").and_then(Value::as_i64).unwrap_or(0);
        if revision == 0 {
            return Err(invalid("incorrect encoded start resourceVersion (version meta.k8s.io/v1)"));
        }
        let start = parsed.str_at(&["start"]);
        if start.is_empty() {
            return Err(invalid("encoded start key empty (version meta.k8s.io/v1)"));
        }
        // A key consists of namespace and name; refuse anything that could leave the resource's prefix.
        if start.split('/').any(|part| part == "." || part == "..") {
            return Err(invalid(start));
        }
        let left = parsed.get("left").and_then(Value::as_i64).filter(|left| *left > 0);
        Ok(Self { revision, start: start.to_owned(), left })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_foreign_ones_are_refused() {
        let token = ContinueToken { revision: 7, start: "default/x\0".to_owned(), left: Some(3) };
        assert_eq!(ContinueToken::decode(&token.encode()).expect("own token"), token);
        let refused = |token: &str| ContinueToken::decode(token).expect_err("refused").message;
        assert!(refused("abc").starts_with("invalid continue token: continue key is not valid: "));
        assert!(refused("???").contains("illegal base64 data at input byte 0"));
        let climbing = ContinueToken { revision: 7, start: "../x".to_owned(), left: None };
        assert!(refused(&climbing.encode()).ends_with("../x"));
    }
}
