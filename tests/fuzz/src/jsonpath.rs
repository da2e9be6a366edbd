//! JSONPath, as kubectl's template and as a printer column: a column has the first value that the template finds.
//!
//! An input is the text and, after a zero byte, a document in JSON. The default is a pod.

use std::sync::LazyLock;

use knarr_schema::custom::jsonpath::{JsonPath, unquote};
use knarr_value::{Value, json};

static POD: LazyLock<Value> =
    LazyLock::new(|| json::from_slice(include_bytes!("../../../rust/knarr-schema/testdata/pod.json")).unwrap());

pub fn run(data: &[u8]) {
    let Ok(input) = std::str::from_utf8(data) else { return };
    let (text, document) = input.split_once('\0').unwrap_or((input, ""));
    let document = json::from_slice(document.as_bytes()).ok();
    let document = document.as_ref().unwrap_or(&POD);
    let _ = unquote(text);
    for path in [JsonPath::parse(text), JsonPath::parse_template(text).ok()].into_iter().flatten() {
        // Only a column's search has a limit. The other one runs in the client of whoever wrote the template.
        if let Some(first) = path.first_match(document) {
            assert!(std::ptr::eq(first, path.find(document, true).unwrap()[0][0]));
            let _ = path.find(document, false);
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    const DOCUMENT: &[u8] = br#"{"items":[{"a":1},{"a":1.5},{"a":null}],"spec":{"list":[{"t":"x","n":3},[true]]}}"#;
    let tests = [
        include_str!("../../../rust/knarr-schema/src/custom/jsonpath.rs"),
        include_str!("../../unit/kubectl/test_jsonpath.py"),
    ];
    let texts = tests.into_iter().flat_map(crate::string_literals);
    texts.flat_map(|text| [[&text[..], b"\0", DOCUMENT].concat(), text]).collect()
}
