//! Goal: the same allocations and errors as Kubernetes. Method: tests/programs/allocator-cases prints the test cases of
//! Kubernetes' allocator, each with its result under the default feature gates.

use std::process::Command;
use std::sync::Arc;

use knarr_devices::{Allocation, Claim, Class, Failure, Inventory, Node, Slice};
use knarr_value::{Value, json};

use crate::support::allocate;

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn cases() -> Vec<(String, Value)> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/programs/get.sh");
    let program = output_of(Command::new("sh").args([script, "allocator-cases"]));
    // The skipped tests are about Go's timeouts.
    let output = output_of(Command::new(program.trim()).args(["-test.v", "-test.skip=case/^interrupt$"]));
    let case = |text: &str| {
        let record = text.lines().find(|line| line.starts_with('{')).unwrap();
        (text.lines().next().unwrap().to_owned(), json::from_slice(record.as_bytes()).unwrap())
    };
    output.split("=== RUN   case/").skip(1).map(case).collect()
}

fn run(case: &Value) -> Result<Vec<Value>, Failure> {
    let mut inventory = Inventory::default();
    for class in case.list_at(&["classes"]) {
        inventory.set_class(class.str_at(&["metadata", "name"]), Some(Class::from_value(class)));
    }
    // Some cases give two slices the same name.
    for (index, slice) in case.list_at(&["slices"]).iter().enumerate() {
        inventory.set_slice(&index.to_string(), Some(Slice::from_value(slice)));
    }
    inventory.add_allocation(&Allocation::from_value(case.get("allocated").unwrap()));
    let labels = knarr_pod::labels_of(case.path(&["node", "metadata", "labels"]));
    let claims: Vec<_> = case.list_at(&["claims"]).iter().map(Claim::from_value).map(Arc::new).collect();
    allocate(&inventory, Node { name: case.str_at(&["node", "metadata", "name"]), labels: &labels }, &claims)
}

/// Replaces the random share IDs with a fixed value, so that allocations can be compared.
fn with_fixed_share_ids(allocations: &[Value]) -> Vec<Value> {
    let mut allocations = allocations.to_vec();
    let results = allocations.iter_mut().filter_map(|each| each.path_mut(&["devices", "results"])?.as_list_mut());
    results.flatten().filter_map(|result| result.get_mut("shareID")).for_each(|id| *id = "share".into());
    allocations
}

fn difference(case: &Value) -> Option<String> {
    let expected = case.get("results").unwrap();
    let error = case.str_at(&["error"]);
    let result = run(case);
    let is_equal = match &result {
        Ok(ours) => !expected.is_null() && with_fixed_share_ids(ours) == with_fixed_share_ids(expected.items()),
        Err(Failure::NoFit) => expected.is_null() && error.is_empty(),
        // kube-scheduler checks for the class before calling the allocator, so users never see the allocator's message
        // for a missing class. knarr therefore uses kube-scheduler's message.
        Err(Failure::MissingClass { class, .. }) => {
            error.contains(&format!("could not retrieve device class {class}:"))
        }
        Err(failure) => failure.to_string() == error,
    };
    let shown = result.map_or_else(|failure| failure.to_string(), |ours| Value::List(ours).to_string());
    (!is_equal).then(|| format!("  knarr: {shown}\n  Kubernetes: {expected} {error}"))
}

#[test]
fn all_cases_that_the_default_gates_allow_have_the_result_of_kubernetes() {
    let mut cases = cases();
    let total = cases.len();
    cases.retain(|(_, case)| case.get("allowed") == Some(&Value::Bool(true)));
    let different: Vec<_> =
        cases.iter().filter_map(|(name, case)| Some(format!("{name}\n{}", difference(case)?))).collect();
    println!("{total} cases, {} allowed, {} equal", cases.len(), cases.len() - different.len());
    assert!(different.is_empty(), "{}", different.join("\n"));
    assert!(cases.len() >= 233, "cases are missing");
}
