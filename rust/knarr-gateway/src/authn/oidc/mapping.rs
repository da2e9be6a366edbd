//! Maps the claims of a verified token to a user, by the mappings and validation rules of one `jwt` entry.

use std::sync::Arc;

use knarr_base::User;
use knarr_cel::escape::escape;
use knarr_cel::schema::{DYNAMIC, Decl, ListType, Property};
use knarr_cel::{Expression, Type, Val, Variable};
use knarr_value::{Map, Value, value};

use super::jwt::claim_strings;
use super::list_at;

/// Kubernetes' CEL cost limit for one evaluation.
const COST_MAX: u64 = 1_000_000;
const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
const AUTHENTICATED: &str = "system:authenticated";

struct CelExpression {
    source: String,
    expression: Expression,
}

/// The source of a user attribute, such as the name or the groups.
enum AttributeSource {
    Nothing,
    Claim { name: String, prefix: String },
    Computed(CelExpression),
}

pub struct ClaimMapping {
    username: AttributeSource,
    groups: AttributeSource,
    uid: AttributeSource,
    extra: Vec<(String, CelExpression)>,
    /// Claims, and the values that they must have.
    required: Vec<(String, String)>,
    /// Conditions and their messages.
    claim_rules: Vec<(CelExpression, String)>,
    user_rules: Vec<(CelExpression, String)>,
}

fn claims_variable() -> Variable {
    Variable { name: "claims", decl: Arc::new(Decl::map(Arc::new(DYNAMIC.clone()), None)), optional: false }
}

fn user_variable() -> Variable {
    let text = Arc::new(Decl::string("", None, None));
    let texts = Arc::new(Decl::list(text.clone(), None, ListType::Atomic));
    let extra = Arc::new(Decl::map(texts.clone(), None));
    let fields = [("username", text.clone()), ("uid", text), ("groups", texts), ("extra", extra)];
    let decl = Decl::object(fields.map(|(name, decl)| Property { name, decl, always_present: true }));
    Variable { name: "user", decl: Arc::new(decl), optional: false }
}

impl CelExpression {
    fn compile(source: &str, variable: Variable, field: &str) -> Result<Self, String> {
        let expression = Expression::compile(source, &[variable]).map_err(|error| format!("{field}: {error}"))?;
        Ok(Self { source: source.to_owned(), expression })
    }

    /// Compiles the rules in `entry[list]`, skipping those without an expression.
    fn compile_rules(entry: &Value, list: &str, variable: fn() -> Variable) -> Result<Vec<(Self, String)>, String> {
        let mut rules = Vec::new();
        for (index, rule) in list_at(entry, &[list]).iter().enumerate() {
            let (source, field) = (rule.str_at(&["expression"]), format!("{list}[{index}].expression"));
            if source.is_empty() {
                continue;
            }
            let cel = Self::compile(source, variable(), &field)?;
            if !matches!(cel.expression.result_type(), Type::Bool) {
                return Err(format!("{field}: must evaluate to bool"));
            }
            rules.push((cel, rule.str_at(&["message"]).to_owned()));
        }
        Ok(rules)
    }

    /// Evaluates the expression. `convert` returns None for a result that is not of the `expected` type.
    fn evaluate<T>(&self, input: &Value, expected: &str, convert: impl Fn(&Val<'_>) -> Option<T>) -> Result<T, String> {
        let input = to_cel_input(input, self.source.contains("__"));
        let outcome = self.expression.evaluate(vec![Val::from_untyped_json(&input)], COST_MAX);
        let result = outcome.value.map_err(|why| format!("expression '{}' resulted in error: {why}", self.source))?;
        convert(&result).ok_or_else(|| format!("expression '{}' must return {expected}", self.source))
    }

    fn evaluate_string(&self, input: &Value) -> Result<String, String> {
        self.evaluate(input, "a string", as_string)
    }

    /// Evaluates to a list of strings, and drops the empty ones.
    fn evaluate_strings(&self, input: &Value) -> Result<Vec<String>, String> {
        let mut found = self.evaluate(input, "a string or a list of strings", |result| match result {
            Val::Null => Some(Vec::new()),
            Val::List(list) => list.iter().map(|item| as_string(&item.ok()?)).collect(),
            other => Some(vec![as_string(other)?]),
        })?;
        found.retain(|one| !one.is_empty());
        Ok(found)
    }
}

fn as_string(value: &Val<'_>) -> Option<String> {
    if let Val::Str(text) = value { Some((**text).to_owned()) } else { None }
}

/// Converts a value to CEL input, in which all numbers are doubles. With `escaped`, the key `a.b` can also be selected
/// as `a__dot__b`.
fn to_cel_input(value: &Value, escaped: bool) -> Value {
    match value {
        Value::Int(number) => Value::Float(*number as f64),
        Value::List(items) => Value::List(items.iter().map(|item| to_cel_input(item, escaped)).collect()),
        Value::Map(map) => {
            let mut seen: Map = map.iter().map(|(key, item)| (key.clone(), to_cel_input(item, escaped))).collect();
            for key in map.keys().filter(|_| escaped) {
                if let Some(alias) = escape(key).filter(|alias| alias != key) {
                    seen.insert(alias, seen.get(key).cloned());
                }
            }
            Value::Map(seen)
        }
        other => other.clone(),
    }
}

fn check_rules(rules: &[(CelExpression, String)], input: &Value) -> Result<(), String> {
    for (rule, message) in rules {
        if !rule.evaluate(input, "a boolean", |result| Some(matches!(result, Val::Bool(true))))? {
            return Err(format!("validation expression '{}' failed: {message}", rule.source));
        }
    }
    Ok(())
}

fn string_claim<'v>(claims: &'v Value, name: &str) -> Result<&'v str, String> {
    let claim = claims.get(name).ok_or_else(|| format!("claim {name:?} is not present"))?;
    claim.as_str().ok_or_else(|| format!("claim {name:?} is not a string"))
}

impl AttributeSource {
    fn compile(entry: &Value, part: &str) -> Result<Self, String> {
        let text = |field: &str| entry.str_at(&["claimMappings", part, field]);
        Ok(match (text("claim"), text("expression")) {
            ("", "") => Self::Nothing,
            (name, "") => Self::Claim { name: name.to_owned(), prefix: text("prefix").to_owned() },
            (_, source) => Self::Computed(CelExpression::compile(
                source,
                claims_variable(),
                &format!("claimMappings.{part}.expression"),
            )?),
        })
    }

    fn resolve_string(&self, claims: &Value) -> Result<String, String> {
        match self {
            Self::Nothing => Ok(String::new()),
            Self::Claim { name, prefix } => Ok(format!("{prefix}{}", string_claim(claims, name)?)),
            Self::Computed(cel) => cel.evaluate_string(claims),
        }
    }

    fn resolve_strings(&self, claims: &Value) -> Result<Vec<String>, String> {
        match self {
            Self::Nothing => Ok(Vec::new()),
            Self::Claim { name, prefix } => match claims.get(name) {
                Some(claim) => {
                    let found =
                        claim_strings(claim).ok_or_else(|| format!("claim {name:?} is not a list of strings"))?;
                    Ok(found.iter().map(|one| format!("{prefix}{one}")).collect())
                }
                // Reject distributed claims. If they were ignored, the user would lack some groups, and could bypass
                // a rule that denies one of those groups.
                None if claims.path(&["_claim_names", name]).is_some() => {
                    Err(format!("claim {name:?} is distributed, which is not supported"))
                }
                None => Ok(Vec::new()),
            },
            Self::Computed(cel) => cel.evaluate_strings(claims),
        }
    }
}

impl ClaimMapping {
    /// Compiles one `jwt` entry of the configuration. Errors have the form `FIELD: reason`.
    pub fn compile(entry: &Value) -> Result<Self, String> {
        let mut extra = Vec::new();
        for (index, one) in list_at(entry, &["claimMappings", "extra"]).iter().enumerate() {
            let field = format!("claimMappings.extra[{index}].valueExpression");
            let cel = CelExpression::compile(one.str_at(&["valueExpression"]), claims_variable(), &field)?;
            extra.push((one.str_at(&["key"]).to_owned(), cel));
        }
        let required = list_at(entry, &["claimValidationRules"]).iter().filter_map(|rule| {
            let claim = Some(rule.str_at(&["claim"])).filter(|claim| !claim.is_empty())?;
            Some((claim.to_owned(), rule.str_at(&["requiredValue"]).to_owned()))
        });
        Ok(Self {
            username: AttributeSource::compile(entry, "username")?,
            groups: AttributeSource::compile(entry, "groups")?,
            uid: AttributeSource::compile(entry, "uid")?,
            extra,
            required: required.collect(),
            claim_rules: CelExpression::compile_rules(entry, "claimValidationRules", claims_variable)?,
            user_rules: CelExpression::compile_rules(entry, "userValidationRules", user_variable)?,
        })
    }

    /// Maps the claims to a user and applies the validation rules. Errors: why the token is rejected.
    pub fn map_user(&self, claims: &Value) -> Result<User, String> {
        let mut user = self.map_claims(claims)?;
        for (name, required) in &self.required {
            if string_claim(claims, name)? != required {
                return Err(format!("required claim {name:?} does not have the value {required:?}"));
            }
        }
        check_rules(&self.claim_rules, claims)?;
        let list = |texts: &[String]| texts.iter().map(String::as_str).collect::<Value>();
        let extra = Value::Map(user.extra.iter().map(|(key, values)| (key.as_str(), list(values))).collect());
        let info = value!({
            "username": (user.name.as_str()),
            "uid": (user.uid.as_str()),
            "groups": (list(&user.groups)),
            "extra": (extra)
        });
        check_rules(&self.user_rules, &info)?;
        let has_class = user.groups.iter().any(|group| group == AUTHENTICATED || group == "system:unauthenticated");
        if !has_class && user.name != "system:anonymous" {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        Ok(user)
    }

    fn map_claims(&self, claims: &Value) -> Result<User, String> {
        let name = self.username.resolve_string(claims).map_err(|why| format!("username: {why}"))?;
        if name.is_empty() {
            return Err("the username is empty".to_owned());
        }
        if matches!(&self.username, AttributeSource::Claim { name, .. } if name == "email")
            && claims.get("email_verified").is_some_and(|verified| verified.as_bool() != Some(true))
        {
            return Err("email not verified".to_owned());
        }
        let mut extra = Vec::new();
        if let Some(id) = claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            extra.push((CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]));
        }
        for (key, cel) in &self.extra {
            extra.push((key.clone(), cel.evaluate_strings(claims).map_err(|why| format!("extra {key}: {why}"))?));
        }
        extra.retain(|(_, values)| !values.is_empty());
        let groups = self.groups.resolve_strings(claims).map_err(|why| format!("groups: {why}"))?;
        Ok(User { name, uid: self.uid.resolve_string(claims).map_err(|why| format!("uid: {why}"))?, groups, extra })
    }
}
