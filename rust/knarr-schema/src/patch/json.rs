//! JSON patch, with the behavior of evanphx/json-patch v4, which is more tolerant than RFC 6902: `replace` adds a
//! missing key of an object, negative indices count from the end, and `test` treats an absent key like an explicit
//! null.

use knarr_value::{Value, json};

use super::{JSON_PATCH_COPY_BYTES_MAX, JSON_PATCH_OPERATIONS_MAX, PatchError};

/// The error of one operation, with the text of evanphx/json-patch.
type OperationError = String;

const MISSING: &str = "missing value";
const TEST_FAILED: &str = "test failed";
const INVALID_INDEX: &str = "invalid index referenced";

/// Applies `patch` (a list of operations) to `doc`. After an error the document is unchanged.
///
/// Errors: `BadRequest` for an invalid patch, `TooLarge` above [`JSON_PATCH_OPERATIONS_MAX`], `Unprocessable` if an
/// operation does not apply. Source: evanphx/json-patch v4.12 `patch.go`.
pub fn json_patch(mut doc: Value, patch: &Value) -> Result<Value, PatchError> {
    let ops = parse_operations(patch)?;
    let mut copied = 0usize;
    for op in ops {
        knarr_cel::interrupt::check();
        apply_operation(&mut doc, op, &mut copied).map_err(PatchError::Unprocessable)?;
    }
    Ok(doc)
}

impl PatchError {
    /// Whether a `test` operation failed because the value was not the expected one.
    pub fn is_failed_test(&self) -> bool {
        self.detail().starts_with("testing value ") && self.detail().ends_with(TEST_FAILED)
    }
}

/// Returns a patch's operations after checking their structure and count.
fn parse_operations(patch: &Value) -> Result<&[Value], PatchError> {
    let bad = |v: &Value, into: &str| {
        PatchError::BadRequest(format!(
            "error decoding patch: json: cannot unmarshal {} into Go value of type {into}",
            v.type_name()
        ))
    };
    let ops = match patch {
        Value::List(ops) => ops.as_slice(),
        Value::Null => &[],
        other => return Err(bad(other, "[]handlers.jsonPatchOp")),
    };
    for op in ops {
        let Some(map) = op.as_map() else {
            if op.is_null() {
                continue;
            }
            return Err(bad(op, "handlers.jsonPatchOp"));
        };
        for field in ["op", "path", "from"] {
            match map.get(field) {
                None | Some(Value::Null | Value::Str(_)) => {}
                Some(other) => {
                    return Err(PatchError::BadRequest(format!(
                        "error decoding patch: json: cannot unmarshal {} into Go struct field jsonPatchOp.{field} of type string",
                        other.type_name()
                    )));
                }
            }
        }
    }
    if ops.len() > JSON_PATCH_OPERATIONS_MAX {
        return Err(PatchError::TooLarge(format!(
            "The allowed maximum operations in a JSON patch is {JSON_PATCH_OPERATIONS_MAX}, got {}",
            ops.len()
        )));
    }
    Ok(ops)
}

fn apply_operation(doc: &mut Value, op: &Value, copied: &mut usize) -> Result<(), OperationError> {
    let text = |name: &str| op.get(name).and_then(Value::as_str);
    let path = text("path");
    let kind = text("op").unwrap_or("unknown");
    // Go's message mentions the missing path twice: once from the accessor and once from the operation.
    let need_path = || {
        path.ok_or_else(|| format!("{kind} operation failed to decode path: operation missing path field: {MISSING}"))
    };
    let need_path_short = || path.ok_or_else(|| format!("{kind} operation failed to decode path: {MISSING}"));
    let need_from = || {
        text("from")
            .ok_or_else(|| format!("{kind} operation failed to decode from: operation, missing from field: {MISSING}"))
    };
    match kind {
        "add" => {
            let path = need_path_short()?;
            let missing = || format!("add operation does not apply: doc is missing path: \"{path}\": {MISSING}");
            let (parent, key) = find_parent(doc, path).ok_or_else(missing)?;
            let value = op.get("value").cloned().unwrap_or_default();
            add(parent, &key, value, path).map_err(|e| format!("error in add for path: '{path}': {e}"))
        }
        "remove" => {
            let path = need_path_short()?;
            let missing = || format!("remove operation does not apply: doc is missing path: \"{path}\": {MISSING}");
            let (parent, key) = find_parent(doc, path).ok_or_else(missing)?;
            remove(parent, &key).map(drop).map_err(|e| format!("error in remove for path: '{path}': {e}"))
        }
        "replace" => {
            let path = need_path()?;
            let value = op.get("value").cloned().unwrap_or_default();
            if path.is_empty() {
                if !matches!(value, Value::Map(_) | Value::List(_)) {
                    return Err("replace operation value must be object or array".into());
                }
                *doc = value;
                return Ok(());
            }
            let missing =
                |what: &str| format!("replace operation does not apply: doc is missing {what}: {path}: {MISSING}");
            let (parent, key) = find_parent(doc, path).ok_or_else(|| missing("path"))?;
            check_depth(path, &value).map_err(|e| format!("error in replace for path: '{path}': {e}"))?;
            if let Value::List(items) = parent {
                let at = parse_existing_index(items.len(), &key).map_err(|_| missing("key"))?;
                items[at] = value;
            } else if let Value::Map(map) = parent {
                map.insert(key, value);
            }
            Ok(())
        }
        "move" => {
            let from = need_from()?;
            let missing = || format!("move operation does not apply: doc is missing from path: {from}: {MISSING}");
            let (parent, key) = find_parent(doc, from).ok_or_else(missing)?;
            let taken = remove(parent, &key).map_err(|e| format!("error in move for path: '{key}': {e}"))?;
            let path = need_path()?;
            let missing =
                || format!("move operation does not apply: doc is missing destination path: {path}: {MISSING}");
            let (parent, key) = find_parent(doc, path).ok_or_else(missing)?;
            let moved = check_move_depth(from, path, &taken, copied).and_then(|()| insert(parent, &key, taken));
            moved.map_err(|e| format!("error in move for path: '{path}': {e}"))
        }
        "copy" => {
            let from = need_from()?;
            let missing = || format!("copy operation does not apply: doc is missing from path: {from}: {MISSING}");
            let (parent, key) = find_parent(doc, from).ok_or_else(missing)?;
            let taken = get_child(parent, &key).map_err(|e| format!("error in copy for from: '{from}': {e}"))?.cloned();
            let path = need_path_short()?;
            let missing =
                || format!("copy operation does not apply: doc is missing destination path: {path}: {MISSING}");
            let (parent, key) = find_parent(doc, path).ok_or_else(missing)?;
            let value = taken.unwrap_or_default();
            if !value.is_null() {
                *copied += json::to_vec(&value).len();
            }
            if *copied > JSON_PATCH_COPY_BYTES_MAX {
                return Err(format!(
                    "Unable to complete the copy, the accumulated size increase of copy is {copied}, exceeding the limit \
                     {JSON_PATCH_COPY_BYTES_MAX}"
                ));
            }
            add(parent, &key, value, path).map_err(|e| format!("error while adding value during copy: {e}"))
        }
        "test" => {
            let path = need_path()?;
            let failed = || Err(format!("testing value {path} failed: {TEST_FAILED}"));
            let want = op.get("value").unwrap_or(&Value::Null);
            if path.is_empty() {
                return if doc == want { Ok(()) } else { failed() };
            }
            let missing = || format!("test operation does not apply: is missing path: {path}: {MISSING}");
            let (parent, key) = find_parent(doc, path).ok_or_else(missing)?;
            let have = get_child(parent, &key).map_err(|e| format!("error in test for path: '{path}': {e}"))?;
            if have.unwrap_or(&Value::Null) == want { Ok(()) } else { failed() }
        }
        other => Err(format!("Unexpected kind: {other}")),
    }
}

/// Returns the map or list that contains `path`, and the path's last segment, unescaped. Returns None if an ancestor is
/// missing or is neither a map nor a list.
fn find_parent<'a>(doc: &'a mut Value, path: &str) -> Option<(&'a mut Value, String)> {
    let mut parts: Vec<&str> = path.split('/').skip(1).collect();
    let last = parts.pop()?;
    let mut at = doc;
    for part in parts {
        let key = unescape_pointer(part);
        at = match at {
            Value::Map(map) => map.get_mut(&key)?,
            Value::List(items) => {
                let index = parse_existing_index(items.len(), &key).ok()?;
                &mut items[index]
            }
            _ => return None,
        };
    }
    matches!(at, Value::Map(_) | Value::List(_)).then(|| (at, unescape_pointer(last)))
}

/// Unescapes a segment of a JSON pointer. `~0` is replaced last, so that `~01` becomes `~1`.
fn unescape_pointer(part: &str) -> String {
    if part.contains('~') { part.replace("~1", "/").replace("~0", "~") } else { part.to_owned() }
}

fn parse_index(key: &str) -> Result<i64, OperationError> {
    let digits = key.trim_prefix(['-', '+']);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("strconv.Atoi: parsing {}: invalid syntax", crate::error::quote(key)));
    }
    key.parse().map_err(|_| format!("strconv.Atoi: parsing {}: value out of range", crate::error::quote(key)))
}

fn invalid_index_error(index: i64) -> OperationError {
    format!("Unable to access invalid index: {index}: {INVALID_INDEX}")
}

/// Parses `key` as an index into a list of `len` items. Negative indexes count from the end.
fn parse_existing_index(len: usize, key: &str) -> Result<usize, OperationError> {
    let index = parse_index(key)?;
    let len = len as i64;
    if index >= len || index < -len {
        return Err(invalid_index_error(index));
    }
    Ok(if index < 0 { index + len } else { index } as usize)
}

fn get_child<'a>(parent: &'a Value, key: &str) -> Result<Option<&'a Value>, OperationError> {
    match parent {
        Value::List(items) => parse_existing_index(items.len(), key).map(|i| items.get(i)),
        other => Ok(other.get(key)),
    }
}

/// Fails if the value would nest deeper than the parser allows. Recursive functions rely on that limit.
fn check_depth(path: &str, value: &Value) -> Result<(), OperationError> {
    let levels = json::DEPTH_MAX.saturating_sub(path.matches('/').count());
    if value.nests_within(levels) { Ok(()) } else { Err(knarr_value::Error::TooDeep.to_string()) }
}

/// Adds a value to `parent`. `path` is the full path of `key`.
fn add(parent: &mut Value, key: &str, value: Value, path: &str) -> Result<(), OperationError> {
    check_depth(path, &value)?;
    insert(parent, key, value)
}

/// Checks the nesting depth if a `move` puts a value at a deeper path. The check reads the whole value, so the value's
/// size counts against the copy limit.
fn check_move_depth(from: &str, path: &str, value: &Value, copied: &mut usize) -> Result<(), OperationError> {
    if path.matches('/').count() <= from.matches('/').count() {
        return Ok(());
    }
    *copied += json::to_vec(value).len();
    if *copied > JSON_PATCH_COPY_BYTES_MAX {
        return Err(format!("copies and moves to deeper places exceed the limit of {JSON_PATCH_COPY_BYTES_MAX} bytes"));
    }
    check_depth(path, value)
}

fn insert(parent: &mut Value, key: &str, value: Value) -> Result<(), OperationError> {
    match parent {
        Value::List(items) if key == "-" => items.push(value),
        Value::List(items) => {
            let index = parse_index(key).map_err(|e| format!("value was not a proper array index: '{key}': {e}"))?;
            let size = items.len() as i64 + 1;
            if index >= size || index < -size {
                return Err(invalid_index_error(index));
            }
            items.insert(if index < 0 { index + size } else { index } as usize, value);
        }
        Value::Map(map) => {
            map.insert(key, value);
        }
        _ => {}
    }
    Ok(())
}

fn remove(parent: &mut Value, key: &str) -> Result<Value, OperationError> {
    match parent {
        Value::List(items) => {
            let index = parse_existing_index(items.len(), key)?;
            Ok(items.remove(index))
        }
        Value::Map(map) => {
            map.remove_unordered(key).ok_or_else(|| format!("Unable to remove nonexistent key: {key}: {MISSING}"))
        }
        _ => Err(format!("Unable to remove nonexistent key: {key}: {MISSING}")),
    }
}
