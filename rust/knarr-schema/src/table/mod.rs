//! Tables, which `kubectl get` prints. The server computes them, like kube-apiserver
//! (`pkg/printers/internalversion/printers.go`).
//!
//! A kind's declaration lists its columns. A column is a dotted path or, if that is not enough, a named function.
//! [`CELLS`] has the functions that all kinds share. Kind-specific functions are in the kind's Rust file.
//!
//! Knows: values, and the time, which is passed in.
//! Does not know: requests, encodings. A kind without declared columns gets Name and Created At.

pub mod cells;
#[cfg(test)]
mod tests;

use knarr_base::WallTime;
use knarr_value::{Value, time::Timestamp, value};

use crate::custom::jsonpath::JsonPath;
use crate::doc::ColumnDoc;
use crate::error::CompileError;

/// The input of a cell function.
pub struct Row<'a> {
    pub object: &'a Value,
    pub now: WallTime,
    /// The column's path; empty if it has none.
    pub path: &'a str,
}

/// A function that computes one table cell.
pub type Cell = fn(&Row<'_>) -> Value;

/// The cell functions that every kind can use.
pub const CELLS: &[(&str, Cell)] = &[
    ("age", cells::age_cell),
    ("since", cells::time_since_cell),
    ("integer", cells::integer_cell),
    ("boolean", cells::boolean_cell),
    ("count", cells::count_cell),
    ("texts", cells::string_list_cell),
    ("controller", cells::controller_cell),
    ("selector.labels", cells::selector_labels_cell),
];

/// How the cells of a column are computed.
enum CellSource {
    /// The cell shows the value at the column's path.
    Plain,
    Cell(Cell),
    Json(JsonPath),
}

/// The columns of a kind, each with its source.
pub struct Columns(Vec<(ColumnDoc, CellSource)>);

impl std::fmt::Debug for Columns {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(doc, _)| &doc.name)).finish()
    }
}

impl Columns {
    /// Compiles the columns. Fails if one names an unknown cell function.
    pub fn build(
        docs: Vec<ColumnDoc>,
        find: impl Fn(&str, &str) -> Result<Cell, CompileError>,
    ) -> Result<Self, CompileError> {
        let mut columns = Vec::with_capacity(docs.len());
        for doc in docs {
            let source = if !doc.cell.is_empty() {
                CellSource::Cell(find(&format!("columns/{}", doc.name), &doc.cell)?)
            } else if !doc.json_path.is_empty() {
                // As in Kubernetes, an invalid path drops this column and all later columns.
                let Some(path) = JsonPath::parse(&doc.json_path) else { break };
                CellSource::Json(path)
            } else {
                CellSource::Plain
            };
            columns.push((doc, source));
        }
        Ok(Self(columns))
    }
}

const NAME_DESCRIPTION: &str = "Name must be unique within a namespace. Is required when creating resources, although some resources may allow a \
                    client to request the generation of an appropriate name automatically. Name is primarily intended for creation \
                    idempotence and configuration definition. Cannot be updated. More info: \
                    https://kubernetes.io/docs/concepts/overview/working-with-objects/names#names";
const CREATED_DESCRIPTION: &str = "CreationTimestamp is a timestamp representing the server time when this object was created. It is not \
                       guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It \
                       is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More \
                       info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";

impl Columns {
    pub fn definitions(&self) -> Vec<Value> {
        let definition = |name: &str, kind: &str, format: &str, description: &str, priority: i32| value!({"name": name, "type": kind, "format": format, "description": description, "priority": priority});
        if self.0.is_empty() {
            return vec![
                definition("Name", "string", "name", NAME_DESCRIPTION, 0),
                definition("Created At", "date", "", CREATED_DESCRIPTION, 0),
            ];
        }
        let docs = self.0.iter().map(|(doc, _)| doc);
        docs.map(|c| definition(&c.name, &c.column_type, &c.format, &c.description, c.priority)).collect()
    }

    pub fn cells(&self, object: &Value, now: WallTime) -> Vec<Value> {
        if self.0.is_empty() {
            let at = |path: &[&str]| object.path(path).cloned().unwrap_or_default();
            return vec![at(&["metadata", "name"]), at(&["metadata", "creationTimestamp"])];
        }
        self.0
            .iter()
            .map(|(column, source)| match source {
                CellSource::Cell(cell) => cell(&Row { object, now, path: &column.path }),
                CellSource::Json(path) => custom_cell(&column.column_type, path.first_match(object), now),
                CellSource::Plain => path_cell(column, object),
            })
            .collect()
    }
}

/// Converts a value to a cell of a CRD's printer column. Returns null if the value is missing or has the wrong type.
fn custom_cell(column_type: &str, value: Option<&Value>, now: WallTime) -> Value {
    let Some(value) = value else { return Value::Null };
    match (column_type, value) {
        ("string", Value::List(_) | Value::Map(_)) => value.to_string().into(),
        ("string", value) => crate::patch::format_go_value(value).into(),
        ("integer", Value::Int(_)) | ("number", Value::Int(_) | Value::Float(_)) | ("boolean", Value::Bool(_)) => {
            value.clone()
        }
        ("integer", Value::Float(f)) => Value::Int(*f as i64),
        ("date", Value::Str(text)) => match Timestamp::parse(text) {
            Err(_) if !text.is_empty() => "<invalid>".into(),
            _ => time_since(Some(value), now).into(),
        },
        _ => Value::Null,
    }
}

/// A cell with the value at a path: unchanged for numbers and booleans, as text for strings and dates.
fn path_cell(column: &ColumnDoc, object: &Value) -> Value {
    let value = column.path.split('.').filter(|p| !p.is_empty()).try_fold(object, |at, part| at.get(part));
    let missing = || {
        if column.column_type == "string" || !column.default.is_empty() {
            Value::from(column.default.as_str())
        } else {
            Value::Null
        }
    };
    match value {
        None | Some(Value::Null) => missing(),
        Some(Value::Str(s)) if s.is_empty() => missing(),
        Some(value @ (Value::Int(_) | Value::Float(_) | Value::Bool(_))) if column.column_type == "string" => {
            Value::from(value.to_string())
        }
        Some(value) => value.clone(),
    }
}

/// Kubernetes' `duration.HumanDuration`: two or three significant figures.
///
/// | below   | form            |
/// | ---     | ---             |
/// | 2 m     | `119s`          |
/// | 10 m    | `9m59s`         |
/// | 3 h     | `179m`          |
/// | 8 h     | `7h59m`         |
/// | 48 h    | `47h`           |
/// | 8 d     | `7d23h`         |
/// | 2 y     | `729d`          |
/// | 8 y     | `7y364d`        |
pub fn human_duration(seconds: i64) -> String {
    let pair = |big: i64, unit: char, small: i64, small_unit: char| {
        if small == 0 { format!("{big}{unit}") } else { format!("{big}{unit}{small}{small_unit}") }
    };
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match () {
        // Clocks differ a little, so times slightly in the future count as now.
        _ if seconds < -1 => "<invalid>".into(),
        _ if seconds < 0 => "0s".into(),
        _ if seconds < 120 => format!("{seconds}s"),
        _ if minutes < 10 => pair(minutes, 'm', seconds % 60, 's'),
        _ if minutes < 180 => format!("{minutes}m"),
        _ if hours < 8 => pair(hours, 'h', minutes % 60, 'm'),
        _ if hours < 48 => format!("{hours}h"),
        _ if hours < 24 * 8 => pair(days, 'd', hours % 24, 'h'),
        _ if hours < 24 * 365 * 2 => format!("{days}d"),
        _ if hours < 24 * 365 * 8 => pair(days / 365, 'y', days % 365, 'd'),
        _ => format!("{}y", days / 365),
    }
}

/// The time since `timestamp`, or `<unknown>` if there is none.
pub fn time_since(timestamp: Option<&Value>, now: WallTime) -> String {
    match timestamp.and_then(Value::as_str).filter(|s| !s.is_empty()).map(Timestamp::parse) {
        Some(Ok(at)) => {
            let micros = now.0 - (at.seconds * 1_000_000 + i64::from(at.nanos / 1000));
            // Round towards zero, like Go.
            human_duration(micros / 1_000_000)
        }
        _ => "<unknown>".into(),
    }
}
