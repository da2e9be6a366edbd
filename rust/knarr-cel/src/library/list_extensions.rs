//! Functions that build a list from a list: `slice`, `flatten`, `sort`, `distinct` and others.
//!
//! Source: cel-go `ext/lists.go`, version 3 of the library.

use crate::interrupt;
use crate::runtime::equal;
use crate::runtime::memory::check_list_size;
use crate::runtime::val::{List, Result, Val, eval_error, no_overload_error};
use std::cmp::Ordering;

const RANGE_ITEMS_MAX: i64 = 1_000_000;

pub fn call<'a>(function: &str, args: &[Val<'a>]) -> Result<Val<'a>> {
    interrupt::check();
    let items = match (function, args) {
        ("lists.range", [Val::Int(count)]) => range(*count),
        ("slice", [Val::List(list), Val::Int(start), Val::Int(end)]) => slice(list, *start, *end),
        ("reverse", [Val::List(list)]) => (0..list.len()).rev().filter_map(|at| list.get(at)).collect(),
        ("distinct", [Val::List(list)]) => distinct(list),
        ("sort", [Val::List(list)]) => sort_by_keys(list, list),
        ("@sortByAssociatedKeys", [Val::List(list), Val::List(keys)]) => sort_by_keys(list, keys),
        ("flatten", [Val::List(list)]) => flatten(list, 1),
        ("flatten", [Val::List(list), Val::Int(depth)]) => flatten(list, *depth),
        ("flatten", [target, rest @ ..]) => {
            let depth = rest.first().map_or("", Val::type_name);
            eval_error(format!("no such overload: {}.flatten({depth})", target.type_name()))
        }
        (_, [Val::Str(_) | Val::Duration(_) | Val::Time(_), ..]) => no_overload_error(),
        _ => eval_error(format!("no such overload: {function}")),
    };
    items.map(Val::list)
}

fn range<'a>(count: i64) -> Result<Vec<Val<'a>>> {
    match count {
        ..0 => eval_error(format!("lists.range: size must be non-negative, got {count}")),
        0..=RANGE_ITEMS_MAX => Ok((0..count).map(Val::Int).collect()),
        _ => eval_error(format!("lists.range: size {count} exceeds maximum allowed ({RANGE_ITEMS_MAX})")),
    }
}

fn slice<'a>(list: &List<'a>, start: i64, end: i64) -> Result<Vec<Val<'a>>> {
    let why = match (usize::try_from(start), usize::try_from(end)) {
        (Ok(start), Ok(end)) if start > end => "start index must be less than or equal to end index".to_owned(),
        (Ok(_), Ok(end)) if end > list.len() => format!("list is length {}", list.len()),
        (Ok(start), Ok(end)) => return (start..end).filter_map(|at| list.get(at)).collect(),
        _ => "negative indexes not supported".to_owned(),
    };
    eval_error(format!("cannot slice({start}, {end}), {why}"))
}

fn distinct<'a>(list: &List<'a>) -> Result<Vec<Val<'a>>> {
    let mut kept: Vec<Val<'a>> = Vec::new();
    for item in list.iter() {
        let item = item?;
        if !kept.iter().any(|earlier| equal::equal(&item, earlier) == Ok(true)) {
            kept.push(item);
        }
    }
    Ok(kept)
}

fn flatten<'a>(list: &List<'a>, depth: i64) -> Result<Vec<Val<'a>>> {
    if depth < 0 {
        return eval_error("level must be non-negative");
    }
    let mut flat = Vec::new();
    append_flattened(list, depth, &mut flat, &mut 0)?;
    Ok(flat)
}

/// Appends a list's items to `flat`, flattening up to `depth` levels. `visited` counts the items at all levels. That
/// count is checked against the size limit, because the cost of the call covers only the outermost list.
fn append_flattened<'a>(list: &List<'a>, depth: i64, flat: &mut Vec<Val<'a>>, visited: &mut usize) -> Result<()> {
    *visited += list.len();
    check_list_size(*visited)?;
    for item in list.iter() {
        match item? {
            Val::List(inner) if depth > 0 => append_flattened(&inner, depth - 1, flat, visited)?,
            other => flat.push(other),
        }
    }
    Ok(())
}

/// Sorts a list by the keys at the same positions. Items with equal keys keep their order.
fn sort_by_keys<'a>(list: &List<'a>, keys: &List<'a>) -> Result<Vec<Val<'a>>> {
    let keys = keys.iter().collect::<Result<Vec<_>>>()?;
    let Some(first) = keys.first() else { return Ok(Vec::new()) };
    if compare_keys(first, first).is_err() {
        return eval_error("list elements must be comparable");
    }
    if keys.iter().any(|key| key.type_name() != first.type_name()) {
        return eval_error("list elements must have the same type");
    }
    let mut order: Vec<usize> = (0..keys.len()).collect();
    order.sort_by(|a, b| compare_keys(&keys[*a], &keys[*b]).unwrap_or(Ordering::Equal));
    order.into_iter().filter_map(|at| list.get(at)).collect()
}

/// Compares two sort keys. Sorting needs a total order, so NaN comes after all numbers.
fn compare_keys(a: &Val<'_>, b: &Val<'_>) -> Result<Ordering> {
    match (a, b) {
        (Val::Double(a), Val::Double(b)) => Ok(a.partial_cmp(b).unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))),
        _ => equal::compare(a, b),
    }
}
