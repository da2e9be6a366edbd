//! [`Scope`]: the part of an object that a rule or a condition examines.

use crate::error::FieldError;
use crate::path::Path;
use knarr_value::{Str, Value};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The value of absent fields.
pub static NULL: Value = Value::Null;

/// The value that a rule is applied to, and its context.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// The value to validate, or null if the field is absent.
    pub value: &'a Value,
    /// The value at the same place of the old object; None on create, or if there is no counterpart.
    pub old: Option<&'a Value>,
    pub path: &'a Path<'a>,
    /// The root value of the current rule group, linked to the root values of the calling groups.
    pub frame: &'a Frame<'a>,
    pub groups: &'a dyn Apply,
}

/// The value that a rule group is applied to, with a link to the calling group's frame.
pub struct Frame<'a> {
    pub value: &'a Value,
    pub old: Option<&'a Value>,
    pub parent: Option<&'a Frame<'a>>,
    /// A cache for `find_by_name`. For each long list that was searched, it maps the items' names to their positions.
    names: RefCell<BTreeMap<&'static [&'static str], BTreeMap<Str, usize>>>,
}

impl<'a> Frame<'a> {
    pub fn new(value: &'a Value, old: Option<&'a Value>, parent: Option<&'a Frame<'a>>) -> Self {
        Self { value, old, parent, names: RefCell::default() }
    }

    /// Finds the last list item that has this name. Long lists are indexed, because a pod may have thousands of volume
    /// mounts, and each mount looks up its volume.
    pub fn find_by_name(&self, list: &'static [&'static str], name: &str) -> Option<&'a Value> {
        let items = self.value.path(list)?.as_list()?;
        if items.len() <= 16 {
            return items.iter().rfind(|item| item.str_at(&["name"]) == name);
        }
        let index = || items.iter().enumerate().map(|(at, item)| (item.str_at(&["name"]).into(), at)).collect();
        self.names.borrow_mut().entry(list).or_insert_with(index).get(name).map(|at| &items[*at])
    }
}

impl<'a> Scope<'a> {
    /// The value of a field; null if absent.
    pub fn get(&self, name: &str) -> &'a Value {
        self.value.get(name).unwrap_or(&NULL)
    }

    pub fn text(&self, name: &str) -> &'a str {
        self.get(name).as_str().unwrap_or("")
    }
}

/// Whether a value is null, "", [] or {}: Go's zero value of a pointer, string, list or map.
#[inline]
pub fn is_unset(value: &Value) -> bool {
    value.is_empty()
}

/// The index of a named rule group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupId(pub(super) usize);

/// Runs the named groups of rules.
pub trait Apply {
    fn apply(&self, group: GroupId, scope: &Scope<'_>, errors: &mut Vec<FieldError>);
}

/// A no-op [`Apply`] for scopes that never run groups, such as those of conditions.
pub struct NoGroups;

impl Apply for NoGroups {
    fn apply(&self, _: GroupId, _: &Scope<'_>, _: &mut Vec<FieldError>) {}
}
