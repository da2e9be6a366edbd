//! Goal: the expressions of admission policies have the same types, values, costs and errors as in Kubernetes.
//!
//! Method: as in `recorded.rs`, with the variables of `testdata/admission.json`. The authorizer allows only `get`, and
//! returns the checked attributes as its reason. Both knarr and Kubernetes compile the expressions as mutations.

use knarr_cel::activation::{Activation, Inputs, Variables};
use knarr_cel::admission::Environment;
use knarr_cel::{AccessAttributes, Decision};
use knarr_value::{Value, value};

use crate::support::{compare, list, read, show};

fn authorize(access: &AccessAttributes, verb: &str) -> Decision {
    let AccessAttributes { account, path, group, resource, subresource, namespace, name, .. } = access;
    let user = match account {
        Some((namespace, name)) => format!("system:serviceaccount:{namespace}:{name}"),
        None => "anna".to_owned(),
    };
    let reason = format!("{user} {verb} {path}{group}/{resource}/{subresource} {namespace}/{name}");
    Decision { allowed: verb == "get", reason }
}

#[test]
fn answers_are_those_of_kubernetes() {
    let data = read(include_str!("../testdata/admission.json"));
    let mut environment = Environment::new(true).with_variables();
    let mut variables = Variables::default();
    for variable in list(&data, "variables") {
        variables.add(variable.str_at(&["name"]), variable.str_at(&["expression"]), &mut environment);
    }
    let environment = environment.with_patch_types();
    let of = |name: &str| data.get(name).expect("the data has a value");
    let resource = AccessAttributes {
        group: "example.com".to_owned(),
        resource: "things".to_owned(),
        namespace: "a".to_owned(),
        name: "web".to_owned(),
        ..AccessAttributes::default()
    };
    let given = Inputs {
        object: of("object"),
        old_object: of("oldObject"),
        request: of("request"),
        namespace_object: of("namespaceObject"),
        params: of("params"),
        resource: Some(resource),
    };
    let recorded = read(include_str!("../testdata/admission-recorded.json"));
    compare(recorded.items(), |source| {
        let mut answer = value!({"expression": source});
        let expression = match environment.compile(source, &[]) {
            Ok(expression) => expression,
            Err(error) => {
                answer.set_path(&["error"], error.to_string());
                return answer;
            }
        };
        answer.set_path(&["type"], expression.result_type().to_string());
        let activation = Activation::new(&given, &variables, u64::MAX, &authorize);
        let (outcome, composed) = activation.evaluate(&expression);
        match &outcome.value {
            Ok(value) => answer.set_path(&["value"], show(value)),
            Err(fault) => answer.set_path(&["fault"], fault.to_string()),
        }
        answer.set_path(&["cost"], Value::Int((outcome.cost + outcome.surcharge) as i64));
        answer.set_path(&["composed"], Value::Int(composed as i64));
        answer
    });
}

/// knarr differs from Kubernetes here on purpose, because stored policies may rely on this result of `orValue`.
#[test]
fn or_value_returns_a_plain_value_outside_mutations() {
    let expression = Environment::new(false).compile("dyn('web').orValue('a')", &[]).expect("valid");
    assert_eq!(expression.evaluate(Vec::new(), 100).value.map(|value| value.to_string()), Ok("web".to_owned()));
}
