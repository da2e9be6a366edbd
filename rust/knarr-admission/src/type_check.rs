//! Type-checks a policy's expressions against the schemas of the kinds that it matches, to find mistakes before an
//! object is written. The results are only warnings, because schemas can change.
//!
//! Source: apiserver `pkg/admission/plugin/policy/validating/typechecking.go`.

use knarr_cel::admission::Environment;
use knarr_cel::{Error, Type};
use knarr_schema::custom::cel_types::schema_to_decl;
use knarr_value::Value;

/// Returns the path and message of each invalid expression. Each item of `kinds` has a name, such as
/// `apps/v1, Kind=Deployment`, and a schema without `$ref`. `params` is the schema of the parameters, if known.
pub fn check(policy: &Value, kinds: &[(String, Value)], params: Option<&Value>) -> Vec<(String, String)> {
    let list = |field: &str| policy.path(&["spec", field]).and_then(Value::as_list).unwrap_or_default();
    let typed = |schema: &Value, name: &str| schema_to_decl(schema, true).to_cel_type(name);
    let environments: Vec<(&str, Environment)> = kinds
        .iter()
        .map(|(name, schema)| {
            let params = params.map(|schema| typed(schema, "params"));
            let params = params.or_else(|| policy.path(&["spec", "paramKind", "kind"]).map(|_| Type::Dyn));
            let mut environment = Environment::with_types(typed(schema, "object"), params).with_variables();
            for variable in list("variables") {
                let compiled = environment.compile(variable.str_at(&["expression"]), &[]);
                environment.add_variable(variable.str_at(&["name"]), compiled.as_ref().ok());
            }
            (name.as_str(), environment)
        })
        .collect();
    let mut warnings = Vec::new();
    for (index, validation) in list("validations").iter().enumerate() {
        for field in ["expression", "messageExpression"] {
            let source = validation.str_at(&[field]);
            let wrong = environments.iter().filter_map(|(kind, environment)| {
                let Err(Error::Source(issues)) = environment.compile(source, &[]) else { return None };
                Some(format!("{kind}: {issues}\n"))
            });
            let wrong: Vec<String> = if source.is_empty() { Vec::new() } else { wrong.collect() };
            if !wrong.is_empty() {
                warnings.push((format!("spec.validations[{index}].{field}"), wrong.join("\n")));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::json;

    #[test]
    fn unknown_fields_are_reported_for_each_kind() {
        let policy = json(
            r#"{"spec":{"variables":[{"name":"n","expression":"object.spec.replicas"}],"validations":[
                {"expression":"object.spec.replicas > 1","messageExpression":"'a' + variables.n"},
                {"expression":"object.spec.replicaz > 1"}]}}"#,
        );
        let schema = json(
            r#"{"type":"object","properties":{"spec":{"type":"object","properties":{"replicas":{"type":"integer"}}}}}"#,
        );
        let kinds =
            ["apps/v1, Kind=Deployment", "apps/v1, Kind=ReplicaSet"].map(|kind| (kind.to_owned(), schema.clone()));
        let found = check(&policy, &kinds, None);
        let fields: Vec<&str> = found.iter().map(|(field, _)| field.as_str()).collect();
        assert_eq!(fields, ["spec.validations[0].messageExpression", "spec.validations[1].expression"]);
        let issue = "ERROR: <input>:1:12: undefined field 'replicaz'\n | object.spec.replicaz > 1\n | ...........^\n";
        let expected = format!("apps/v1, Kind=Deployment: {issue}\napps/v1, Kind=ReplicaSet: {issue}");
        assert_eq!(found[1].1, expected);
    }
}
