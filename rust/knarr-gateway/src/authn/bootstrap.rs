//! Bootstrap tokens, which authenticate a host that wants to join and has no certificate yet.
//!
//! The token `abcdef.0123456789abcdef` refers to the Secret `kube-system/bootstrap-token-abcdef`, which contains the
//! second half, an expiry time and possibly groups. The Secret is read on every use, so the token is invalid as soon as
//! the Secret is deleted or expires. Source: kubernetes `plugin/pkg/auth/authenticator/token/bootstrap/bootstrap.go`.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use knarr_base::User;
use knarr_value::Value;
use knarr_value::time::Timestamp;

use super::token::Objects;

const NAMESPACE: &str = "kube-system";
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const USER_PREFIX: &str = "system:bootstrap:";
const GROUP: &str = "system:bootstrappers";

/// Splits a bootstrap token into id and secret. Returns None if it has another format.
pub fn split_token(token: &str) -> Option<(&str, &str)> {
    let (id, secret) = token.split_once('.')?;
    let fits =
        |text: &str, length| text.len() == length && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    (fits(id, 6) && fits(secret, 16)).then_some((id, secret))
}

/// The user of a bootstrap token. None: unknown, expired, or not meant for authentication.
pub fn authenticate(id: &str, secret: &str, now: i64, objects: &dyn Objects) -> Option<Arc<User>> {
    let found = objects.read("secrets", NAMESPACE, &format!("bootstrap-token-{id}"))?;
    if found.str_at(&["type"]) != SECRET_TYPE || !found.str_at(&["metadata", "deletionTimestamp"]).is_empty() {
        return None;
    }
    let text = |key: &str| secret_value(&found, key);
    // Comparing hashes makes the timing independent of where the texts differ.
    let same = |a: &str, b: &str| digest(&SHA256, a.as_bytes()).as_ref() == digest(&SHA256, b.as_bytes()).as_ref();
    if !same(&text("token-secret")?, secret) || text("token-id")? != id {
        return None;
    }
    if let Some(end) = text("expiration")
        && Timestamp::parse(&end).map_or(true, |end| now >= end.seconds)
    {
        return None;
    }
    if text("usage-bootstrap-authentication")? != "true" {
        return None;
    }
    let mut groups = vec![GROUP.to_owned()];
    for group in text("auth-extra-groups").unwrap_or_default().split(',').filter(|group| !group.is_empty()) {
        // Reject a bootstrap token that grants a group outside `system:bootstrappers:`.
        if !group.starts_with("system:bootstrappers:") {
            return None;
        }
        groups.push(group.to_owned());
    }
    groups.push("system:authenticated".to_owned());
    Some(Arc::new(User { name: format!("{USER_PREFIX}{id}"), groups, ..User::default() }))
}

/// One decoded value of a Secret; None if it is missing or not text.
fn secret_value(secret: &Value, key: &str) -> Option<String> {
    let text = secret.get("data")?.get(key)?.as_str()?;
    String::from_utf8(BASE64.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use knarr_value::json;

    struct Secrets(Value);

    impl Objects for Secrets {
        fn is_live(&self, _: &str, _: &str, _: &str, _: &str, _: i64) -> bool {
            false
        }

        fn read(&self, plural: &str, namespace: &str, name: &str) -> Option<Value> {
            (plural == "secrets" && namespace == "kube-system" && name == "bootstrap-token-abcdef")
                .then(|| self.0.clone())
        }
    }

    /// Builds a valid token's Secret. The values in `more` are added, and replace defaults with the same key.
    fn secret(more: &[(&str, &str)]) -> Secrets {
        let mut values = vec![
            ("token-id", "abcdef"),
            ("token-secret", "0123456789abcdef"),
            ("usage-bootstrap-authentication", "true"),
            ("expiration", "1970-01-01T00:33:20Z"), // 2,000 seconds after the epoch
        ];
        values.retain(|(key, _)| !more.iter().any(|(other, _)| other == key));
        values.extend(more);
        let data: Vec<String> =
            values.iter().map(|(key, value)| format!("\"{key}\":\"{}\"", BASE64.encode(value))).collect();
        let text = format!("{{\"type\":\"{SECRET_TYPE}\",\"metadata\":{{}},\"data\":{{{}}}}}", data.join(","));
        Secrets(json::from_slice(text.as_bytes()).expect("an object"))
    }

    #[test]
    fn a_token_has_two_parts_of_lower_case_letters_and_digits() {
        assert_eq!(split_token("abcdef.0123456789abcdef"), Some(("abcdef", "0123456789abcdef")));
        for other in ["", "abcdef", "abcde.0123456789abcdef", "abcdef.0123456789abcdeF", "abcdef.0123456789abcdef.x"] {
            assert_eq!(split_token(other), None, "{other}");
        }
    }

    #[test]
    fn a_token_is_good_until_it_ends_for_whoever_knows_all_of_it() {
        let user = |secrets: &Secrets, id: &str, half: &str, now| authenticate(id, half, now, secrets);
        let good = secret(&[]);
        let found = user(&good, "abcdef", "0123456789abcdef", 1999).expect("good");
        assert_eq!(found.name, "system:bootstrap:abcdef");
        assert_eq!(found.groups, ["system:bootstrappers", "system:authenticated"]);
        assert!(user(&good, "abcdef", "0123456789abcdef", 2000).is_none(), "expired");
        assert!(user(&good, "abcdef", "0123456789abcdee", 1999).is_none(), "another secret");
        assert!(user(&good, "abcdeg", "0123456789abcdef", 1999).is_none(), "another id");
        for (key, value) in [
            ("usage-bootstrap-authentication", "false"),
            ("expiration", "soon"),
            ("auth-extra-groups", "system:masters"),
        ] {
            assert!(user(&secret(&[(key, value)]), "abcdef", "0123456789abcdef", 1).is_none(), "{key}={value}");
        }
        let master = secret(&[("auth-extra-groups", "system:bootstrappers:knarr:masters")]);
        let found = user(&master, "abcdef", "0123456789abcdef", 1).expect("good");
        assert_eq!(found.groups[1], "system:bootstrappers:knarr:masters");
    }
}
