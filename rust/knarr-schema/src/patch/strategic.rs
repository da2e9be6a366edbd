//! Kubernetes' strategic merge patch: lists are merged by key or as sets, if the type table says so.
//!
//! Directives: `$patch: replace|delete` (of a map or of list elements), `$retainKeys`, `$deleteFromPrimitiveList/F`,
//! `$setElementOrder/F`. Source: apimachinery `strategicpatch/patch.go`. Where the result depends on Go's random map
//! order, the order of the patch is used instead.

use std::collections::{BTreeMap, BTreeSet};

use knarr_value::{Field, Map, Shape, Str, Type, TypeId, TypeTable, Value, json};

use super::PatchError;
use super::go_format::{format_go_list, format_go_map, format_go_value, go_type_name};
use super::merge::remove_keys_set_to_null;

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM: &str = "$deleteFromPrimitiveList";
const SET_ORDER: &str = "$setElementOrder";

/// The maximum number of merges into one list item. Each takes time proportional to the item's size.
const MERGES_PER_ITEM_MAX: usize = 100;

const BAD_PRIMITIVE_LIST: &str = "invalid patch format of primitive list";
const BAD_RETAIN_KEYS: &str = "invalid patch format of retainKeys";
const BAD_ORDER_LIST: &str = "invalid patch format of setElementOrder list";
const LIST_OF_LISTS: &str = "lists of lists are not supported";

type PatchResult<T> = Result<T, PatchError>;

fn internal_error<T>(text: impl Into<String>) -> PatchResult<T> {
    Err(PatchError::Internal(text.into()))
}

/// Applies `patch` to `doc`, an object of type `id`.
///
/// Errors: `BadRequest` for malformed directives, `Unprocessable` for lists of lists, `Internal` (a 500, as in
/// kube-apiserver) for unclassified errors: a missing merge key, or a field that the type does not have.
pub fn strategic(types: &TypeTable, id: TypeId, doc: Value, patch: Value) -> PatchResult<Value> {
    let patch = match patch {
        Value::Map(map) => map,
        Value::Null => Map::default(),
        other => {
            let kind = other.type_name();
            return Err(PatchError::BadRequest(format!(
                "json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}"
            )));
        }
    };
    let doc = match doc {
        Value::Map(map) => map,
        _ => Map::default(),
    };
    merge_map(SchemaCursor { types, at: SchemaPosition::Struct(types.get(id)) }, doc, patch).map(Value::Map)
}

/// The position in the type table that corresponds to the value being patched.
#[derive(Clone, Copy)]
struct SchemaCursor<'a> {
    types: &'a TypeTable,
    at: SchemaPosition<'a>,
}

#[derive(Clone, Copy)]
enum SchemaPosition<'a> {
    Struct(&'a Type),
    Values(&'a Shape),
    Other(&'a Shape),
}

impl<'a> SchemaCursor<'a> {
    fn at_shape(self, shape: &'a Shape) -> SchemaCursor<'a> {
        let at = match shape {
            Shape::Struct(id) => SchemaPosition::Struct(self.types.get(*id)),
            Shape::Map(values) => SchemaPosition::Values(values),
            other => SchemaPosition::Other(other),
        };
        SchemaCursor { types: self.types, at }
    }

    fn child(self, key: &str) -> PatchResult<(&'a Shape, Option<&'a Field>)> {
        match self.at {
            SchemaPosition::Struct(ty) => match ty.field(key) {
                Some(field) => Ok((&field.shape, Some(field))),
                None => {
                    let name = ty.name.rsplit('.').next().unwrap_or_default();
                    internal_error(format!(
                        "unable to find api field in struct {name} for the json field {}",
                        crate::error::quote(key)
                    ))
                }
            },
            SchemaPosition::Values(shape) => Ok((shape, None)),
            SchemaPosition::Other(_) => internal_error(format!(
                "merging an object in json but data type is not struct, instead is: {}",
                self.kind_name()
            )),
        }
    }

    fn list_element(self, key: &str) -> PatchResult<(SchemaCursor<'a>, Option<&'a Field>)> {
        let (shape, field) = self.child(key)?;
        match shape {
            Shape::List(inner) if matches!(**inner, Shape::List(_)) => internal_error("unexpected slice of slice"),
            Shape::List(inner) => Ok((self.at_shape(inner), field)),
            Shape::Bytes => Ok((self.at_shape(shape), field)),
            _ => internal_error(format!("expected slice or array type, but got: {}", self.kind_name())),
        }
    }

    /// Go's `reflect.Kind` of the current type.
    fn kind_name(self) -> &'static str {
        match self.at {
            SchemaPosition::Struct(_) => "struct",
            SchemaPosition::Values(_) => "map",
            SchemaPosition::Other(Shape::Str) => "string",
            SchemaPosition::Other(Shape::Bool) => "bool",
            SchemaPosition::Other(Shape::Int32) => "int32",
            SchemaPosition::Other(Shape::Int64) => "int64",
            SchemaPosition::Other(Shape::Double) => "float64",
            SchemaPosition::Other(Shape::List(_) | Shape::Bytes) => "slice",
            SchemaPosition::Other(_) => "struct",
        }
    }
}

fn has_replace_strategy(field: Option<&Field>) -> bool {
    field.is_some_and(|f| f.patch == knarr_value::types::PatchStrategy::Replace)
}

fn merge_key(field: Option<&Field>) -> Option<&str> {
    field.and_then(|f| f.merge_key.as_deref())
}

fn merge_map(schema: SchemaCursor<'_>, mut original: Map, mut patch: Map) -> PatchResult<Map> {
    match patch.get(DIRECTIVE) {
        None => {}
        Some(Value::Str(s)) if s == "replace" => {
            patch.remove(DIRECTIVE);
            return Ok(patch);
        }
        Some(Value::Str(s)) if s == "delete" => return Ok(Map::default()),
        Some(other) => return unknown_directive_error(other, &patch),
    }
    retain_keys(&mut original, &mut patch)?;
    set_element_order(schema, &mut original, &mut patch)?;
    remove_keys_set_to_null(&mut original, &patch);
    let mut removed = BTreeSet::new();
    for (key, change) in patch {
        let (key, deletes) = match key.strip_prefix(DELETE_FROM) {
            Some(rest) => match rest.strip_prefix('/') {
                Some(field) => (field.into(), true),
                None => return Err(PatchError::BadRequest(BAD_PRIMITIVE_LIST.into())),
            },
            None => (key, false),
        };
        if change.is_null() {
            set_or_remove(&mut original, key, None, &mut removed);
            continue;
        }
        let same_type = original.get(&key).is_some_and(|current| go_type_name(current) == go_type_name(&change));
        if !same_type {
            if !deletes {
                let mut change = change;
                discard_nulls(&mut change);
                set_or_remove(&mut original, key, remove_directives(change), &mut removed);
            }
            continue;
        }
        match change {
            Value::Map(change) => {
                let (shape, field) = schema.child(&key)?;
                let slot = original.entry(&key);
                *slot = Value::Map(if has_replace_strategy(field) {
                    change
                } else {
                    let Value::Map(current) = slot.take() else { return internal_error(BAD_PRIMITIVE_LIST) };
                    merge_map(schema.at_shape(shape), current, change)?
                });
            }
            Value::List(change) => {
                let (element, field) = schema.list_element(&key)?;
                let slot = original.entry(&key);
                let Value::List(current) = slot.take() else { return internal_error(BAD_PRIMITIVE_LIST) };
                *slot = Value::List(merge_list(element, field, current, change, deletes)?);
            }
            other => set_or_remove(&mut original, key, Some(other), &mut removed),
        }
    }
    if !removed.is_empty() {
        original.retain(|key, value| !(value.is_null() && removed.contains(key)));
    }
    Ok(original)
}

fn unknown_directive_error<T>(directive: &Value, map: &Map) -> PatchResult<T> {
    let shown = match directive {
        Value::Str(s) => s.to_string(),
        other => format!("%!s({}={})", go_type_name(other), format_go_value(other)),
    };
    internal_error(format!("unknown patch type: {shown} in map: {}", format_go_map(map)))
}

/// Sets a key. If `value` is None, sets the key to null and adds it to `removed`. The caller removes those keys in one
/// pass, because removing them one by one would take quadratic time.
fn set_or_remove(original: &mut Map, key: Str, value: Option<Value>, removed: &mut BTreeSet<Str>) {
    if value.is_none() {
        removed.insert(key.clone());
    }
    original.insert(key, value.unwrap_or_default());
}

/// Removes every map that has a `$patch` directive. Returns None if the value itself is such a map.
fn remove_directives(value: Value) -> Option<Value> {
    match value {
        Value::Map(map) if map.contains_key(DIRECTIVE) => None,
        Value::Map(map) => {
            Some(Value::Map(map.into_iter().filter_map(|(k, v)| remove_directives(v).map(|v| (k, v))).collect()))
        }
        Value::List(items) => Some(Value::List(items.into_iter().filter_map(remove_directives).collect())),
        other => Some(other),
    }
}

fn discard_nulls(value: &mut Value) {
    match value {
        Value::Map(map) => map.retain(|_, v| {
            discard_nulls(v);
            !v.is_null()
        }),
        Value::List(items) => items.iter_mut().for_each(discard_nulls),
        _ => {}
    }
}

fn retain_keys(original: &mut Map, patch: &mut Map) -> PatchResult<()> {
    let Some(keys) = patch.remove(RETAIN_KEYS) else { return Ok(()) };
    let bad = || PatchError::BadRequest(BAD_RETAIN_KEYS.into());
    let Value::List(keys) = keys else { return Err(bad()) };
    let keys: BTreeSet<&str> = keys.iter().filter_map(Value::as_str).collect();
    let kept = |k: &str| keys.contains(k);
    for (key, value) in patch.iter() {
        let exempt = value.is_null() || key.starts_with(DELETE_FROM) || key.starts_with(SET_ORDER);
        if !exempt && !kept(key) {
            return Err(bad());
        }
    }
    original.retain(|k, _| kept(k));
    Ok(())
}

/// Merges and sorts each list that has a `$setElementOrder`. Removes the list and the directive from the patch.
fn set_element_order(schema: SchemaCursor<'_>, original: &mut Map, patch: &mut Map) -> PatchResult<()> {
    let directives: Vec<_> = patch.keys().filter(|k| k.starts_with(SET_ORDER)).cloned().collect();
    for directive in directives {
        let order = match patch.remove(&directive) {
            Some(Value::List(order)) => order,
            other => return not_a_list_error(&other.unwrap_or_default()),
        };
        let Some(key) = directive[SET_ORDER.len()..].strip_prefix('/') else {
            return Err(PatchError::BadRequest(BAD_ORDER_LIST.into()));
        };
        let current = original.get(key).cloned();
        let change = patch.get(key).cloned();
        let as_list = |v: Option<Value>| match v {
            None => Ok(None),
            Some(Value::List(items)) => Ok(Some(items)),
            Some(other) => not_a_list_error(&other),
        };
        let (current, change) = (as_list(current)?, as_list(change)?);
        let (element, field) = schema.list_element(key)?;
        let by = merge_key(field);
        check_order(change.as_deref().unwrap_or_default(), &order, by)?;
        let merged = match (&current, &change) {
            (None, None) => continue,
            (Some(current), None) => current.clone(),
            (None, Some(change)) => change.iter().cloned().filter_map(remove_directives).collect(),
            (Some(current), Some(change)) => merge_list(element, field, current.clone(), change.clone(), false)?,
        };
        let server_order = current.unwrap_or_default();
        element_kind(&[&server_order, change.as_deref().unwrap_or_default()])?;
        let (in_patch, server_only) = partition_by_presence(merged, &order, by)?;
        let both = restore_order(in_patch, server_only, &order, &server_order, by)?;
        original.insert(key, Value::List(both));
        patch.remove(key);
    }
    Ok(())
}

fn not_a_list_error<T>(actual: &Value) -> PatchResult<T> {
    internal_error(format!("expected a []interface {{}}, but received a {}", go_type_name(actual)))
}

/// Checks that the patch's items are in the order given by `$setElementOrder`.
fn check_order(patch: &[Value], order: &[Value], by: Option<&str>) -> PatchResult<()> {
    if patch.is_empty() || order.is_empty() {
        return Ok(());
    }
    let mut wanted = patch.iter().filter(|v| v.get(DIRECTIVE).is_none()).peekable();
    for entry in order {
        let Some(next) = wanted.peek() else { break };
        let same = match by {
            None => *next == entry,
            Some(by) => merge_key_value(next, by)? == merge_key_value(entry, by)?,
        };
        if same {
            wanted.next();
        }
    }
    if wanted.peek().is_some() {
        return internal_error(format!(
            "The order in patch list:\n{}\n doesn't match {SET_ORDER} list:\n{}\n",
            format_go_list(patch),
            format_go_list(order)
        ));
    }
    Ok(())
}

fn merge_key_value<'v>(item: &'v Value, by: &str) -> PatchResult<&'v Value> {
    let Value::Map(map) = item else {
        return internal_error(format!("expected a map[string]interface {{}}, but received a {}", go_type_name(item)));
    };
    match map.get(by) {
        Some(value) => Ok(value),
        None => internal_error(format!("map: {} does not contain declared merge key: {by}", format_go_map(map))),
    }
}

fn merge_list(
    schema: SchemaCursor<'_>,
    field: Option<&Field>,
    original: Vec<Value>,
    patch: Vec<Value>,
    deletes: bool,
) -> PatchResult<Vec<Value>> {
    if !deletes && !field.is_some_and(|f| f.patch.merges()) {
        return Ok(patch);
    }
    if original.is_empty() && patch.is_empty() {
        return Ok(original);
    }
    if element_kind(&[&original, &patch])? != "map[string]interface {}" {
        if deletes {
            let gone = ItemIndex::from_items(&patch, None);
            return Ok(original.into_iter().filter(|v| gone.first_index_of(v, None).is_none()).collect());
        }
        // Remove duplicates here. The items are put in order afterwards.
        let mut seen = BTreeSet::new();
        let both = original.iter().chain(&patch).filter(|item| seen.insert(lookup_key(Some(item))));
        let (in_patch, server_only) = partition_by_presence(both.cloned().collect(), &patch, None)?;
        return restore_order(in_patch, server_only, &patch, &original, None);
    }
    let Some(by) = merge_key(field) else {
        return internal_error(format!("cannot merge lists without merge key for {}", schema.kind_name()));
    };
    let (original, patch) = apply_list_directives(original, patch, by)?;
    let mut merged = original.clone();
    let mut positions = ItemIndex::from_items(&merged, Some(by));
    let mut merges: BTreeMap<usize, usize> = BTreeMap::new();
    for item in patch.iter() {
        let found = positions.find(merge_key_value(item, by)?)?;
        match (found, item) {
            (Some(at), Value::Map(change)) => {
                let count = merges.entry(at).or_default();
                *count += usize::from(change.values().any(|value| matches!(value, Value::Map(_) | Value::List(_))));
                if *count > MERGES_PER_ITEM_MAX {
                    let message = format!("the patch has more than {MERGES_PER_ITEM_MAX} items with the same {by}");
                    return Err(PatchError::Unprocessable(message));
                }
                let Value::Map(current) = merged[at].take() else { return internal_error(LIST_OF_LISTS) };
                merged[at] = Value::Map(merge_map(schema, current, change.clone())?);
            }
            _ => {
                positions.add(merged.len(), item, Some(by));
                merged.push(item.clone());
            }
        }
    }
    let (in_patch, server_only) = partition_by_presence(merged, &patch, Some(by))?;
    restore_order(in_patch, server_only, &patch, &original, Some(by))
}

/// Applies the `$patch` directives in a list: `delete` removes an item, and `replace` replaces the whole list.
fn apply_list_directives(original: Vec<Value>, patch: Vec<Value>, by: &str) -> PatchResult<(Vec<Value>, Vec<Value>)> {
    let mut gone = BTreeSet::new();
    let (mut ordinary_items, mut replace) = (Vec::with_capacity(patch.len()), false);
    for item in patch {
        let Value::Map(map) = &item else { return internal_error(LIST_OF_LISTS) };
        match map.get(DIRECTIVE) {
            None => ordinary_items.push(item),
            Some(Value::Str(s)) if s == "delete" => {
                gone.insert(lookup_key(Some(merge_key_value(&item, by)?)));
            }
            Some(Value::Str(s)) if s == "replace" => replace = true,
            Some(Value::Str(s)) if s == "merge" => {
                return internal_error("merging lists cannot yet be specified in the patch");
            }
            Some(other) => return unknown_directive_error(other, map),
        }
    }
    let kept = original.into_iter().filter(|item| gone.is_empty() || !gone.contains(&lookup_key(item.get(by))));
    Ok(if replace { (ordinary_items, Vec::new()) } else { (kept.collect(), ordinary_items) })
}

/// Encodes a value as a lookup key. Equal values get equal keys, and an absent value gets the empty key.
fn lookup_key(value: Option<&Value>) -> Vec<u8> {
    let mut out = value.map_or("", go_type_name).as_bytes().to_vec();
    match value {
        Some(Value::Map(map)) => {
            let mut map = map.clone();
            map.sort_keys();
            json::write(&Value::Map(map), &mut out);
        }
        Some(value) => json::write(value, &mut out),
        None => {}
    }
    out
}

/// Maps each merge key, or each item of a scalar list, to its first position.
#[derive(Default)]
struct ItemIndex {
    first: BTreeMap<Vec<u8>, usize>,
    /// The index of the first non-object item in a list with a merge key.
    first_non_object: Option<usize>,
}

impl ItemIndex {
    fn from_items(items: &[Value], by: Option<&str>) -> ItemIndex {
        let mut positions = ItemIndex::default();
        for (at, item) in items.iter().enumerate() {
            positions.add(at, item, by);
        }
        positions
    }

    fn add(&mut self, at: usize, item: &Value, by: Option<&str>) {
        if by.is_some() && item.as_map().is_none() {
            self.first_non_object.get_or_insert(at);
        }
        self.first.entry(lookup_key(by.map_or(Some(item), |by| item.get(by)))).or_insert(at);
    }

    /// The index of the first item with the same key as `item`.
    fn first_index_of(&self, item: &Value, by: Option<&str>) -> Option<usize> {
        self.first.get(&lookup_key(by.map_or(Some(item), |by| item.get(by)))).copied()
    }

    /// Returns the index of the first item with this key. Fails if the search meets a non-object item before a match.
    fn find(&self, key: &Value) -> PatchResult<Option<usize>> {
        let found = self.first.get(&lookup_key(Some(key))).copied();
        match self.first_non_object {
            Some(at) if found.is_none_or(|found| found > at) => {
                internal_error(format!("value for key {at} is not a map"))
            }
            _ => Ok(found),
        }
    }
}

fn partition_by_presence(
    items: Vec<Value>,
    listed: &[Value],
    by: Option<&str>,
) -> PatchResult<(Vec<Value>, Vec<Value>)> {
    let positions = ItemIndex::from_items(listed, by);
    let (mut inside, mut outside) = (Vec::new(), Vec::new());
    for item in items {
        let found = match by {
            None => positions.first_index_of(&item, None).is_some(),
            Some(by) => positions.find(merge_key_value(&item, by)?)?.is_some(),
        };
        if found { inside.push(item) } else { outside.push(item) }
    }
    Ok((inside, outside))
}

/// Sorts `patch` by `patch_order` and `server` by `server_order`, then merges the two lists. Each item of `server` is
/// inserted before the first item of `patch` that comes later in `server_order`.
fn restore_order(
    patch: Vec<Value>,
    server: Vec<Value>,
    patch_order: &[Value],
    server_order: &[Value],
    by: Option<&str>,
) -> PatchResult<Vec<Value>> {
    let (patch_order, server_order) = (ItemIndex::from_items(patch_order, by), ItemIndex::from_items(server_order, by));
    let sorted = |items: Vec<Value>, order: &ItemIndex| {
        let (mut kept, deleted): (Vec<_>, Vec<_>) =
            items.into_iter().partition(|v| v.get(DIRECTIVE).and_then(Value::as_str) != Some("delete"));
        kept.sort_by_cached_key(|v| order.first_index_of(v, by).unwrap_or(usize::MAX));
        kept.extend(deleted);
        kept
    };
    let mut left = sorted(server, &server_order).into_iter().peekable();
    let mut right = sorted(patch, &patch_order).into_iter().peekable();
    let mut out = Vec::new();
    loop {
        let take_left = match (left.peek(), right.peek()) {
            (None, None) => return Ok(out),
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (Some(l), Some(r)) => {
                matches!((server_order.first_index_of(l, by), server_order.first_index_of(r, by)), (Some(l), Some(r)) if l < r)
            }
        };
        out.extend(if take_left { left.next() } else { right.next() });
    }
}

fn element_kind(lists: &[&[Value]]) -> PatchResult<&'static str> {
    let mut kind = None;
    for item in lists.iter().copied().flatten() {
        let this = go_type_name(item);
        match kind {
            None if this == "[]interface {}" => return Err(PatchError::Unprocessable(LIST_OF_LISTS.into())),
            None => kind = Some(this),
            Some(kind) if kind != this => {
                let shown: Vec<String> = lists.iter().map(|l| format_go_list(l)).collect();
                return internal_error(format!("list element types are not identical: [{}]", shown.join(" ")));
            }
            Some(_) => {}
        }
    }
    match kind {
        Some(kind) => Ok(kind),
        None => internal_error("no elements in any of the given slices"),
    }
}
