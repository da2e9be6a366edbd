//! Mutates JSON by its structure, because most changes of single bytes only cause a syntax error.

use knarr_base::{Rng, SeededRng};
use knarr_value::{Value, json, value};

/// Writes a mutation of `data[..size]` into `data` and returns its size. None: libFuzzer should mutate the bytes.
pub fn json(data: &mut [u8], size: usize, size_max: usize, seed: u32) -> Option<usize> {
    let mut rng = SeededRng::new(seed.into());
    if rng.below(3) == 0 {
        return None;
    }
    let mut document = json::from_slice(&data[..size]).ok()?;
    let other = choose(&mut document, &mut rng).clone();
    let special = special_value(&mut rng);
    let target = choose(&mut document, &mut rng);
    match (rng.below(6), target) {
        (0, Value::List(items)) if !items.is_empty() => drop(items.remove(index(items.len(), &mut rng))),
        (1 | 2, Value::List(items)) if !items.is_empty() => items.push(items[index(items.len(), &mut rng)].clone()),
        (0, Value::Map(map)) => {
            let key = map.keys().nth(index(map.len(), &mut rng))?.clone();
            map.remove(&key);
        }
        (1, Value::Map(map)) => {
            let (key, value) = map.iter().nth(index(map.len(), &mut rng))?;
            let directive = ["$setElementOrder/", "$deleteFromPrimitiveList/", "f:", "k:", "v:"][index(5, &mut rng)];
            let (key, value) = (format!("{directive}{key}"), value.clone());
            map.insert(key, value);
        }
        (2, Value::Map(map)) => map.extend(other.as_map().or(special.as_map())?.clone()),
        (3, Value::Map(map)) => map.extend(special.as_map()?.clone()),
        (4, target) => *target = other,
        (_, target) => *target = special,
    }
    let text = json::to_vec(&document);
    data[..size_max].get_mut(..text.len())?.copy_from_slice(&text);
    Some(text.len())
}

fn index(length: usize, rng: &mut SeededRng) -> usize {
    rng.below(length.max(1) as u64) as usize
}

/// A random part of a value; each is equally likely.
fn choose<'v>(value: &'v mut Value, rng: &mut SeededRng) -> &'v mut Value {
    fn count(value: &Value) -> usize {
        1 + match value {
            Value::List(items) => items.iter().map(count).sum(),
            Value::Map(map) => map.values().map(count).sum(),
            _ => 0,
        }
    }
    fn nth<'v>(value: &'v mut Value, left: &mut usize) -> Option<&'v mut Value> {
        if *left == 0 {
            return Some(value);
        }
        *left -= 1;
        match value {
            Value::List(items) => items.iter_mut().find_map(|item| nth(item, left)),
            Value::Map(map) => map.values_mut().find_map(|item| nth(item, left)),
            _ => None,
        }
    }
    let mut position = index(count(value), rng);
    nth(value, &mut position).unwrap()
}

/// A limit of some type, or a directive of a patch.
fn special_value(rng: &mut SeededRng) -> Value {
    let mut values = value!([
        null, true, 0, -1, 1.5, i32::MAX, i32::MIN, i64::MAX, i64::MIN, "", "é", "/", "100%", "9e99", "-1n", "::", "0.0.0.0/0",
        "0000-01-01T00:00:00+01:00", "9999-12-31T23:59:59-01:00", [], [null], [[]], [{}], {},
        {"$patch": "delete"}, {"$patch": "replace"}, {"$retainKeys": ["name"]}, {".": {}},
        {"managedFields": [{"manager": "a", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
            "fieldsV1": {"f:spec": {"f:containers": {"k:{\"name\":\"c\"}": {".": {}}, "v:1": {}, "i:0": {}}}}}]}
    ]);
    let values = values.as_list_mut().unwrap();
    values.swap_remove(index(values.len(), rng))
}
