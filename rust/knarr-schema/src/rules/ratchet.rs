//! `ratchet`: applies rules, but on an update drops the errors that the stored value has too. So an object stays
//! writable after its rules have become stricter. `ratchet` is allowed only at the root of an object or a group.

use std::collections::{BTreeMap, BTreeSet};

use super::{Frame, Node, Scope};
use crate::error::FieldError;

#[derive(Debug)]
pub struct RatchetRule(pub Vec<Node>);

impl RatchetRule {
    pub fn run(&self, scope: &Scope<'_>, errors: &mut Vec<FieldError>) {
        let before = errors.len();
        scope.run(&self.0, errors);
        let Some(old) = scope.old.filter(|old| errors.len() > before && !old.is_null()) else { return };
        let mut stored = Vec::new();
        let frame = Frame::new(old, Some(old), scope.frame.parent);
        Scope { value: old, frame: &frame, ..*scope }.run(&self.0, &mut stored);

        // Items may have moved within a list, so also compare errors without their list indexes. Each old error cancels
        // at most one new error.
        let found = errors.split_off(before);
        let current: BTreeSet<String> = found.iter().map(ToString::to_string).collect();
        let mut moved: BTreeMap<String, usize> = BTreeMap::new();
        for error in stored.iter().filter(|error| !current.contains(&error.to_string())) {
            *moved.entry(error_text_without_indexes(error)).or_default() += 1;
        }
        let stored: BTreeSet<String> = stored.iter().map(ToString::to_string).collect();
        for error in found.into_iter().filter(|error| !stored.contains(&error.to_string())) {
            match moved.get_mut(&error_text_without_indexes(&error)) {
                Some(count) if *count > 0 => *count -= 1,
                _ => errors.push(error),
            }
        }
    }
}

fn error_text_without_indexes(error: &FieldError) -> String {
    let parts = error.path.split(['[', ']']).filter(|part| !part.bytes().all(|byte| byte.is_ascii_digit()));
    parts.collect::<String>() + &error.message()
}
