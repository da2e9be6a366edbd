//! Equality, order and membership.

use crate::runtime::val::{
    LibraryValue, List, Map, Result, Val, compare_numbers, eval_error, hash_scalar, no_overload_error, scalars_equal,
};
use crate::schema::{DeclKind, ListType};
use hashbrown::HashTable;
use knarr_value::Str;
use std::cmp::Ordering;

/// Evaluates `a == b`. Values of different types are unequal. As in Kubernetes, comparing a schema-typed list or map
/// with another type is an error.
pub fn equal(a: &Val<'_>, b: &Val<'_>) -> Result<bool> {
    Ok(match (a, b) {
        (Val::Null, Val::Null) => true,
        (Val::Null, _) | (_, Val::Null) => false,
        (Val::Bytes(a), Val::Bytes(b)) => a == b,
        (Val::Duration(a), Val::Duration(b)) => a == b,
        (Val::Time(a), Val::Time(b)) => a.utc == b.utc,
        (Val::List(a), Val::List(b)) => equal_lists(a, b)?,
        (Val::Map(first), Val::Map(second)) => a.message_name() == b.message_name() && equal_maps(first, second)?,
        (a, _) if a.is_schema_typed() => return no_overload_error(),
        (Val::Optional(a), Val::Optional(b)) => match (a, b) {
            (Some(a), Some(b)) => equal(a, b)?,
            _ => a.is_none() && b.is_none(),
        },
        (Val::Library(a), Val::Library(b)) => match (&**a, &**b) {
            (LibraryValue::Ip(a), LibraryValue::Ip(b)) => a == b,
            (LibraryValue::Cidr(a, n), LibraryValue::Cidr(b, m)) => (a, n) == (b, m),
            (LibraryValue::Url(a), LibraryValue::Url(b)) => a.to_string() == b.to_string(),
            (LibraryValue::Quantity(a, _), LibraryValue::Quantity(b, _)) => a == b,
            (LibraryValue::Semver(a), LibraryValue::Semver(b)) => a.cmp(b) == Ordering::Equal,
            (LibraryValue::Format(a), LibraryValue::Format(b)) => a == b,
            _ => return no_overload_error(),
        },
        (Val::Library(_), _) => return no_overload_error(),
        (Val::Json(a), Val::Json(b)) => a == b,
        (Val::Variables, Val::Variables) => true,
        _ => scalars_equal(a, b),
    })
}

fn equal_lists(a: &List<'_>, b: &List<'_>) -> Result<bool> {
    if a.len() != b.len() {
        return Ok(false);
    }
    match a.list_type() {
        Some((merge @ (ListType::Set | ListType::Keys(_)), _)) => {
            let set = ItemIndex::from_list(a, merge)?;
            let mut matched = vec![false; a.len()];
            for item in b.iter() {
                let item = item?;
                match set.find(&item)? {
                    Some(at) if equal(&set.items[at], &item)? => matched[at] = true,
                    _ => return Ok(false),
                }
            }
            // Equal lengths are not enough: `b` may repeat one item and lack another. So check the unmatched items.
            for (item, _) in set.items.iter().zip(&matched).filter(|(_, matched)| !**matched) {
                if !set.find(item)?.is_some_and(|at| matched[at]) {
                    return Ok(false);
                }
            }
        }
        _ => {
            for (a, b) in a.iter().zip(b.iter()) {
                if !equal(&a?, &b?)? {
                    return Ok(false);
                }
            }
        }
    }
    Ok(true)
}

fn equal_maps(a: &Map<'_>, b: &Map<'_>) -> Result<bool> {
    if a.len() != b.len() {
        return Ok(false);
    }
    if let (Map::Json(a, decl), Map::Json(b, _)) = (a, b) {
        // As in Kubernetes, an undeclared field is compared only if both sides have it.
        let undeclared = |key: &str| match &decl.kind {
            DeclKind::Map(_) | DeclKind::Dynamic => false,
            _ => decl.json_field(key).is_none(),
        };
        for (key, value) in a.iter().filter(|(key, _)| undeclared(key)) {
            if b.get(key).is_some_and(|other| other != value) {
                return Ok(false);
            }
        }
    }
    let declared = a.is_schema_typed() || b.is_schema_typed();
    for (key, value) in a.iter() {
        let found = match b.find_key(&key)? {
            Some(other) => equal(&value?, &other)?,
            // A null field of a schema-typed object equals a missing field.
            None => declared && matches!(value, Ok(Val::Null) | Err(_)),
        };
        if !found {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Evaluates `value in list`.
pub fn contains(list: &List<'_>, value: &Val<'_>) -> Result<bool> {
    let declared = list.is_schema_typed();
    let mut first_error = None;
    for item in list.iter() {
        match item.and_then(|item| equal(&item, value)) {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(fault) => first_error = first_error.or(Some(fault)),
        }
    }
    first_error.filter(|_| declared).map_or(Ok(false), Err)
}

/// Concatenates two lists. For sets, the result is their union. For keyed lists, an item of `b` replaces the item of
/// `a` that has the same keys.
pub fn concat_lists<'a>(a: &List<'a>, b: &List<'a>) -> Result<List<'a>> {
    let Some((merge @ (ListType::Set | ListType::Keys(_)), decl)) = a.list_type() else {
        return Ok(match (a.len(), b.len()) {
            (0, _) => b.clone(),
            (_, 0) => a.clone(),
            (n, m) => List::Concat(std::sync::Arc::new((a.clone(), b.clone())), n + m),
        });
    };
    let mut set = ItemIndex::from_list(a, merge)?;
    for item in b.iter() {
        let item = item?;
        match set.find(&item)? {
            Some(at) => set.items[at] = item,
            None => set.push(item)?,
        }
    }
    Ok(List::Owned(std::sync::Arc::new(set.items), Some(decl)))
}

/// An index of list items, by value or by key fields.
struct ItemIndex<'a, 'm> {
    items: Vec<Val<'a>>,
    index: HashTable<usize>,
    merge: &'m ListType,
}

impl<'a, 'm> ItemIndex<'a, 'm> {
    fn from_list(list: &List<'a>, merge: &'m ListType) -> Result<Self> {
        let mut set = ItemIndex { items: Vec::with_capacity(list.len()), index: HashTable::new(), merge };
        list.iter().try_for_each(|item| set.push(item?))?;
        Ok(set)
    }

    fn hash(&self, item: &Val<'_>) -> Result<u64> {
        hash_list_item(item, self.merge)
    }

    fn push(&mut self, item: Val<'a>) -> Result<()> {
        let hash = self.hash(&item)?;
        self.items.push(item);
        let (items, merge) = (&self.items, self.merge);
        // Rehashing cannot fail: every item was hashed when it was added.
        self.index
            .insert_unique(hash, items.len() - 1, |i| self::hash_list_item(&items[*i], merge).unwrap_or_default());
        Ok(())
    }

    /// Returns the index of a matching item.
    fn find(&self, item: &Val<'_>) -> Result<Option<usize>> {
        let hash = self.hash(item)?;
        let found = self.index.find(hash, |i| is_same_item(&self.items[*i], item, self.merge).unwrap_or(false));
        Ok(found.copied())
    }
}

fn key_field_values<'a>(item: &Val<'a>, keys: &[Str]) -> Result<Vec<Option<Val<'a>>>> {
    let Val::Map(map) = item else {
        return eval_error("unexpected data format for element of array with x-kubernetes-list-type=map");
    };
    keys.iter().map(|key| map.find(crate::escape::escape(key).as_deref().unwrap_or(key))).collect()
}

fn hash_list_item(item: &Val<'_>, merge: &ListType) -> Result<u64> {
    match merge {
        ListType::Keys(keys) => {
            let keys = key_field_values(item, keys)?;
            Ok(keys.iter().flatten().fold(0, |sum: u64, key| sum.rotate_left(5) ^ hash_scalar(key)))
        }
        _ => Ok(hash_deep(item)),
    }
}

/// Hashes a value recursively. The order of items is ignored, because sets are equal in any order.
fn hash_deep(value: &Val<'_>) -> u64 {
    match value {
        Val::List(list) => list.iter().flatten().fold(1, |sum, item| sum.wrapping_add(hash_deep(&item))),
        Val::Map(map) => map.iter().fold(2, |sum, (key, value)| match value {
            Ok(Val::Null) | Err(_) => sum,
            Ok(value) => sum.wrapping_add(hash_scalar(&key).rotate_left(7) ^ hash_deep(&value)),
        }),
        scalar => hash_scalar(scalar),
    }
}

fn is_same_item(a: &Val<'_>, b: &Val<'_>, merge: &ListType) -> Result<bool> {
    match merge {
        ListType::Keys(keys) => {
            let (a, b) = (key_field_values(a, keys)?, key_field_values(b, keys)?);
            Ok(a.iter().zip(&b).all(|pair| match pair {
                (Some(a), Some(b)) => scalars_equal(a, b),
                (None, None) => true,
                _ => false,
            }))
        }
        _ => equal(a, b),
    }
}

/// The order of two values, for `<` and the like.
pub fn compare(a: &Val<'_>, b: &Val<'_>) -> Result<Ordering> {
    Ok(match (a, b) {
        (Val::Int(a), Val::Int(b)) => a.cmp(b),
        (Val::Bool(a), Val::Bool(b)) => a.cmp(b),
        (Val::Str(a), Val::Str(b)) => (**a).cmp(&**b),
        (Val::Bytes(a), Val::Bytes(b)) => a.cmp(b),
        (Val::Duration(a), Val::Duration(b)) => a.cmp(b),
        (Val::Time(a), Val::Time(b)) => a.utc.cmp(&b.utc),
        _ => match compare_numbers(a, b) {
            Some(order) => order,
            None if is_number(a) && is_number(b) => return eval_error("NaN values cannot be ordered"),
            None => return no_overload_error(),
        },
    })
}

fn is_number(value: &Val<'_>) -> bool {
    matches!(value, Val::Int(_) | Val::Uint(_) | Val::Double(_))
}
