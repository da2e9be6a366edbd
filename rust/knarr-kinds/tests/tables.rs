//! Goal: table rows match those of kube-apiserver. Method: recorded Table responses with their objects
//! (testdata/tables.json, from record_tables.py of knarr-schema) are computed again with the columns in
//! testdata/kinds.json.

use std::collections::BTreeMap;

use knarr_base::WallTime;
use knarr_kinds::library;
use knarr_schema::ColumnDoc;
use knarr_schema::table::Columns;
use knarr_value::{Value, json};

/// The declared columns of each stored kind.
fn columns() -> BTreeMap<String, Columns> {
    let docs: BTreeMap<String, serde_json::Value> =
        serde_json::from_str(include_str!("../testdata/kinds.json")).expect("kinds");
    let library = library();
    let build = |doc: &serde_json::Value| {
        let docs: Vec<ColumnDoc> = serde_json::from_value(doc.get("columns")?.clone()).expect("columns");
        let columns = Columns::build(docs, |at, name| library.find_cell(at, name)).expect("known cells");
        Some((doc["kind"].as_str()?.to_owned(), columns))
    };
    docs.values().filter(|doc| doc["storage"].is_null()).filter_map(build).collect()
}

#[test]
fn recorded_tables_of_kubernetes() {
    let columns = columns();
    let tables = json::parse(include_bytes!("../testdata/tables.json")).expect("JSON").value;
    let mut rows = 0;
    let mut wrong = Vec::new();
    for (kind, table) in tables.as_map().expect("tables") {
        let now = WallTime(table.get("now").and_then(Value::as_i64).expect("a time"));
        for row in table.get("rows").and_then(Value::as_list).expect("rows") {
            let [theirs, object] = row.as_list().expect("a pair") else { panic!("not a pair") };
            let cells = |now: WallTime| Value::List(columns[kind.as_str()].cells(object, now));
            let (mine, theirs) = (cells(now), theirs.clone());
            rows += 1;
            // The clock may have advanced between the response and the recorded time.
            if mine != theirs && cells(WallTime(now.0 + 1_000_000)) != theirs {
                wrong.push(format!("{kind}: mine {mine}\n       theirs {theirs}"));
            }
        }
    }
    assert!(rows > 40, "only {rows} rows were recorded");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn cells_take_anything() {
    let odd =
        [Value::Null, Value::from("x"), json::parse(br#"{"spec":[],"status":{"conditions":{}}}"#).expect("JSON").value];
    for columns in columns().values() {
        for object in &odd {
            assert_eq!(columns.cells(object, WallTime(0)).len(), columns.definitions().len());
        }
    }
    let unknown = serde_json::from_str(r#"{"name":"x","type":"string","cell":"nonsense"}"#).expect("a column");
    assert!(Columns::build(vec![unknown], |at, name| library().find_cell(at, name)).is_err());
}
