//! Signed JSON Web Tokens and the keys that verify them. Source: RFC 7515, 7517, 7518 and 7519.

use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use knarr_value::{Value, json};

/// Maximum length of a token. A token with hundreds of groups has about 20 kB.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// How far the provider's clock may be ahead, as in Kubernetes.
const NOT_BEFORE_LEEWAY_SECONDS: i64 = 60;
/// The largest accepted timestamp. Slightly larger timestamps overflow in Go, which then treats them as past times.
const SECONDS_MAX: f64 = 9e18;
/// Kubernetes reads the names of these claims case-insensitively. To avoid ambiguity, a token is rejected if two
/// spellings disagree, such as `ISS` and `iss`.
const CHECKED_CLAIMS: [&str; 6] = ["iss", "sub", "aud", "exp", "iat", "nbf"];

/// A parsed token that has not been verified.
pub struct Jwt<'a> {
    header: Value,
    pub claims: Value,
    signed: &'a str,
    signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub fn parse(token: &'a str) -> Option<Self> {
        let (signed, signature) = token.rsplit_once('.').filter(|_| token.len() <= TOKEN_BYTES_MAX)?;
        let (header, claims) = signed.split_once('.')?;
        let object = |part: &str| json::from_slice(&BASE64.decode(part).ok()?).ok();
        Some(Self {
            header: object(header)?,
            claims: object(claims)?,
            signed,
            signature: BASE64.decode(signature).ok()?,
        })
    }

    pub fn issuer(&self) -> &str {
        match self.claims.str_at(&["iss"]) {
            "accounts.google.com" => "https://accounts.google.com", // Google leaves out the scheme
            issuer => issuer,
        }
    }

    /// Runs all checks that need no key. Returns the token's expiry time.
    pub fn check(&self, audiences: &[String], algorithms: &[String], now: i64) -> Result<i64, String> {
        let algorithm = self.header.str_at(&["alg"]);
        if !algorithms.iter().any(|allowed| allowed == algorithm) {
            return Err(format!("signed with unsupported algorithm, expected {algorithms:?} got {algorithm:?}"));
        }
        if self.header.get("crit").is_some() {
            return Err("unsupported critical header".to_owned());
        }
        if self.header.get("b64").and_then(Value::as_bool) == Some(false) {
            return Err("unsupported unencoded payload".to_owned());
        }
        for (name, value) in self.claims.as_map().into_iter().flat_map(|claims| claims.iter()) {
            let is = |claim: &&str| name.eq_ignore_ascii_case(claim);
            if let Some(claim) =
                CHECKED_CLAIMS.into_iter().find(is).filter(|claim| self.claims.get(claim) != Some(value))
            {
                return Err(format!("{name} contradicts {claim}"));
            }
            if ["sub", "nonce", "at_hash"].iter().any(is) && !value.is_null() && value.as_str().is_none() {
                return Err(format!("{name} is not a string"));
            }
        }
        let given =
            self.claims.get("aud").map_or(Some(Vec::new()), claim_strings).ok_or("aud is not a list of strings")?;
        if !given.iter().any(|audience| audiences.contains(audience)) {
            return Err(format!("expected audience in {audiences:?} got {given:?}"));
        }
        self.time_claim("iat")?;
        let expires = self.time_claim("exp")?.unwrap_or(0);
        if now >= expires {
            return Err("token is expired".to_owned());
        }
        if self.time_claim("nbf")?.is_some_and(|begins| now + NOT_BEFORE_LEEWAY_SECONDS < begins) {
            return Err("token is not valid yet".to_owned());
        }
        Ok(expires)
    }

    /// Reads a time claim as seconds since the epoch. Some providers send it as a string.
    fn time_claim(&self, claim: &str) -> Result<Option<i64>, String> {
        let Some(value) = self.claims.get(claim).filter(|value| !value.is_null()) else { return Ok(None) };
        let number = value.as_f64().or_else(|| json::from_slice(value.as_str()?.as_bytes()).ok()?.as_f64());
        let seconds = number.ok_or_else(|| format!("{claim} is not a number"))?;
        if seconds > SECONDS_MAX { Err(format!("{claim} is out of range")) } else { Ok(Some(seconds as i64)) }
    }

    pub fn is_signed_by(&self, key: &Key) -> bool {
        let id = self.header.str_at(&["kid"]);
        if !id.is_empty() && id != key.id {
            return false;
        }
        let (message, algorithm) = (self.signed.as_bytes(), self.header.str_at(&["alg"]));
        match &key.public {
            PublicKey::Rsa(components) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                components.verify(parameters, message, &self.signature).is_ok()
            }
            PublicKey::Curve(own, point) => *own == algorithm && point.verify(message, &self.signature).is_ok(),
        }
    }
}

/// A claim that is a string, a list of strings, or null.
pub fn claim_strings(claim: &Value) -> Option<Vec<String>> {
    match claim {
        Value::Null => Some(Vec::new()),
        Value::List(items) => items.iter().map(|item| item.as_str().map(str::to_owned)).collect(),
        other => Some(vec![other.as_str()?.to_owned()]),
    }
}

pub struct Key {
    id: String,
    public: PublicKey,
}

enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An elliptic-curve key, and the only algorithm for its curve.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
}

impl Key {
    /// Parses a JSON Web Key. Returns None if it is malformed or of an unsupported type.
    pub fn parse(jwk: &Value) -> Option<Self> {
        let bytes = |field: &str| BASE64.decode(jwk.get(field)?.as_str()?.trim_end_matches('=')).ok();
        // Some providers send a leading zero, which ring rejects.
        let integer = |field: &str| Some(bytes(field)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let curve = |name: &'static str, algorithm: &'static signature::EcdsaVerificationAlgorithm| {
            let point = [vec![4], bytes("x")?, bytes("y")?].concat();
            Some(PublicKey::Curve(name, UnparsedPublicKey::new(algorithm, point)))
        };
        let public = match (jwk.str_at(&["kty"]), jwk.str_at(&["crv"])) {
            ("RSA", _) => PublicKey::Rsa(RsaPublicKeyComponents { n: integer("n")?, e: integer("e")? }),
            ("EC", "P-256") => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED)?,
            ("EC", "P-384") => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED)?,
            _ => return None,
        };
        Some(Self { id: jwk.str_at(&["kid"]).to_owned(), public })
    }
}
