//! The declared field paths, compiled into a trie. One pass over an object's text finds all of them.
//!
//! | path | meaning |
//! | --- | --- |
//! | `spec.nodeName` | a field |
//! | `spec.template` | a whole subtree |
//! | `metadata.annotations['a.b/c']` | a key with dots or slashes |
//! | `status.conditions[type=Ready].status` | the list element that has this member |
//! | `status[phase=Failed].conditions` | only if the object has this member |
//! | `status.containerStatuses[max].restartCount` | the largest whole number, or the latest time, of all elements |
//! | `spec.devices{name,taints}` | only these members of an object, or of each element of a list |

use std::borrow::Cow;
use std::ops::Range;

use crate::Error;
use crate::items::keep_members;
use crate::scan::{Cursor, unquote_json};

/// Every projection starts with these fixed slots. The slots of the declared fields come after them.
pub(crate) const LABELS: usize = 0;
pub(crate) const OWNERS: usize = 1;
pub(crate) const FIXED_SLOTS: usize = 2;
// The slots of identity fields, which a record stores outside its atoms.
const NAME: usize = 0;
const NAMESPACE: usize = 1;
const UID: usize = 2;
const REVISION: usize = 3;
const IDENTITY_SLOTS: usize = 4;

#[derive(Debug, Default)]
struct TrieNode {
    slot: Option<usize>,
    /// The slots of the paths that end here with `{members}`.
    partial_slots: Vec<usize>,
    fields: Vec<(Box<[u8]>, TrieNode)>,
    /// The paths below `[max]`. They are applied to every element, and the largest value wins.
    max: Option<Box<TrieNode>>,
    /// The slots of the paths below `[max]`.
    max_slots: Vec<usize>,
    /// The `[member=value]` filters, each with the paths below it.
    items: Vec<(Box<[u8]>, Box<str>, TrieNode)>,
}

/// The fields that are read from every object of one kind.
#[derive(Debug, Default)]
pub struct Projection {
    root: TrieNode,
    paths: Vec<String>,
    /// For each path that ends in `{members}`: its slot, and the names of the members to keep.
    kept_members: Vec<(usize, Vec<Box<str>>)>,
}

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    /// The object was listed, added or modified.
    Put,
    Deleted,
    Bookmark,
}

/// The text ranges of one object's fields; an empty range means absent.
#[derive(Debug)]
pub struct FieldRanges {
    identity: [Range<usize>; IDENTITY_SLOTS],
    pub(crate) slots: Box<[Range<usize>]>,
}

#[derive(Debug)]
pub struct Change {
    pub kind: ChangeKind,
    pub field_ranges: FieldRanges,
}

/// Parsed changes, together with the JSON text that their ranges point into.
#[derive(Debug)]
pub struct Batch {
    pub text: Box<[u8]>,
    pub changes: Vec<Change>,
}

/// The metadata of a list response.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub resource_version: String,
    pub continue_token: String,
}

impl Batch {
    /// The newest revision among the batch's changes and bookmarks; 0 if the batch is empty.
    pub fn newest_revision(&self) -> u64 {
        self.changes.iter().map(|change| change.field_ranges.revision(&self.text)).max().unwrap_or(0)
    }
}

impl FieldRanges {
    pub(crate) fn name<'t>(&self, text: &'t [u8]) -> Cow<'t, str> {
        unquote_json(&text[self.identity[NAME].clone()])
    }
    pub(crate) fn namespace<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        let raw = &text[self.identity[NAMESPACE].clone()];
        if raw.len() >= 2 { &raw[1..raw.len() - 1] } else { raw }
    }
    pub(crate) fn uid<'t>(&self, text: &'t [u8]) -> Cow<'t, str> {
        unquote_json(&text[self.identity[UID].clone()])
    }
    pub(crate) fn revision(&self, text: &[u8]) -> u64 {
        unquote_json(&text[self.identity[REVISION].clone()]).parse().unwrap_or(0)
    }
}

impl Projection {
    /// Compiles the field paths; duplicates share a slot. Fails if a path is invalid.
    pub fn new(paths: &[&str]) -> Result<Self, Error> {
        let mut projection = Self::default();
        for path in ["metadata.labels", "metadata.ownerReferences"].iter().chain(paths) {
            if projection.slot(path).is_none() {
                let slot = projection.paths.len();
                projection.add_path(path, slot + IDENTITY_SLOTS)?;
                projection.paths.push((*path).to_owned());
            }
        }
        for (at, path) in
            ["metadata.name", "metadata.namespace", "metadata.uid", "metadata.resourceVersion"].iter().enumerate()
        {
            if projection.slot(path).is_some() {
                return Err(Error::Path { path: (*path).to_owned(), why: "every row already has it" });
            }
            projection.add_path(path, at)?;
        }
        Ok(projection)
    }

    /// The slot of a declared path.
    pub fn slot(&self, path: &str) -> Option<usize> {
        self.paths.iter().position(|known| known == path)
    }

    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Returns the part of a field's JSON text that is stored in `slot`.
    pub(crate) fn stored_text<'t>(&self, slot: usize, text: &'t [u8]) -> Cow<'t, [u8]> {
        let members = self.kept_members.iter().find(|(known, _)| *known == slot);
        members.and_then(|(_, members)| keep_members(text, members).ok()).map_or(Cow::Borrowed(text), Cow::Owned)
    }

    fn add_path(&mut self, path: &str, slot: usize) -> Result<(), Error> {
        let mut node = &mut self.root;
        let partial = path.strip_suffix('}').and_then(|start| start.rsplit_once('{'));
        let mut rest = partial.map_or(path, |(list, _)| list);
        let fail = |why| Err(Error::Path { path: path.to_owned(), why });
        while !rest.is_empty() {
            if let Some(quoted) = rest.strip_prefix("['") {
                let Some((key, after)) = quoted.split_once("']") else { return fail("a quoted key does not end") };
                node = ensure_field_node(node, key);
                rest = after.trim_prefix('.');
            } else if let Some(inner) = rest.strip_prefix('[') {
                let Some((choice, after)) = inner.split_once(']') else { return fail("a bracket does not close") };
                if choice == "max" {
                    node.max_slots.push(slot);
                    node = node.max.get_or_insert_default();
                    rest = after.trim_prefix('.');
                    continue;
                }
                let Some((member, value)) = choice.split_once('=') else {
                    return fail("expected [member=value] or [max]");
                };
                node = ensure_filter_node(node, member, value);
                rest = after.trim_prefix('.');
            } else {
                let end = rest.find(['.', '[']).unwrap_or(rest.len());
                if end == 0 {
                    return fail("a name is empty");
                }
                node = ensure_field_node(node, &rest[..end]);
                rest = &rest[end..];
                rest = rest.trim_prefix('.');
            }
        }
        if let Some((_, members)) = partial {
            node.partial_slots.push(slot);
            self.kept_members.push((slot - IDENTITY_SLOTS, members.split(',').map(Box::from).collect()));
            return Ok(());
        }
        if path.is_empty() || node.slot.is_some() {
            return fail("it is empty, or names the same place twice");
        }
        node.slot = Some(slot);
        Ok(())
    }

    fn scan_object(&self, text: &[u8], cursor: &mut Cursor<'_>) -> Result<FieldRanges, Error> {
        let mut ranges = vec![0..0; IDENTITY_SLOTS + self.paths.len()];
        collect_field_ranges(&self.root, text, cursor, &mut ranges)?;
        let slots = ranges.split_off(IDENTITY_SLOTS).into_boxed_slice();
        let identity = <[Range<usize>; IDENTITY_SLOTS]>::try_from(ranges).unwrap_or_default();
        Ok(FieldRanges { identity, slots })
    }

    /// Parses one list response: `{"metadata":{...},"items":[...]}`, with the members in any order.
    pub fn parse_list(&self, body: &[u8]) -> Result<(Page, Batch), Error> {
        let (mut page, mut changes) = (Page::default(), Vec::new());
        Cursor::new(body).for_each_member(|key, at| match key {
            b"metadata" if at.peek() == b'{' => at.for_each_member(|key, at| {
                let value = unquote_json(&body[at.skip()?]).into_owned();
                match key {
                    b"resourceVersion" => page.resource_version = value,
                    b"continue" => page.continue_token = value,
                    _ => {}
                }
                Ok(())
            }),
            b"items" if at.peek() == b'[' => at.for_each_element(|at| {
                changes.push(Change { kind: ChangeKind::Put, field_ranges: self.scan_object(body, at)? });
                Ok(())
            }),
            _ => at.skip().map(drop),
        })?;
        for change in &changes {
            check_identity(&change.field_ranges, body)?;
        }
        Ok((page, Batch { text: body.into(), changes }))
    }

    /// Parses complete lines of a watch. Each line has the form `{"type":"ADDED","object":{...}}`. An ERROR event is
    /// returned as `Error::Status`.
    pub fn parse_watch(&self, lines: &[u8]) -> Result<Batch, Error> {
        let mut changes = Vec::new();
        let mut cursor = Cursor::new(lines);
        while cursor.peek() != 0 {
            let (mut kind, mut object) = (None, None);
            cursor.for_each_member(|key, at| {
                match key {
                    b"type" => kind = Some(&lines[at.skip()?]),
                    b"object" => {
                        let start = at.offset();
                        object = Some((self.scan_object(lines, at)?, start..at.offset()));
                    }
                    _ => {
                        at.skip()?;
                    }
                }
                Ok(())
            })?;
            let Some((field_ranges, range)) = object else {
                return Err(Error::Json { offset: cursor.offset(), why: "a watch event without an object" });
            };
            let kind = match kind {
                Some(b"\"ADDED\"" | b"\"MODIFIED\"") => ChangeKind::Put,
                Some(b"\"DELETED\"") => ChangeKind::Deleted,
                Some(b"\"BOOKMARK\"") => ChangeKind::Bookmark,
                Some(b"\"ERROR\"") => return Err(Error::Status(String::from_utf8_lossy(&lines[range]).into())),
                _ => return Err(Error::Json { offset: range.start, why: "an unknown type of watch event" }),
            };
            if kind != ChangeKind::Bookmark {
                check_identity(&field_ranges, lines)?;
            }
            changes.push(Change { kind, field_ranges });
        }
        Ok(Batch { text: lines.into(), changes })
    }
}

fn check_identity(field_ranges: &FieldRanges, text: &[u8]) -> Result<(), Error> {
    let missing = |missing| Err(Error::Metadata { missing });
    if field_ranges.identity[NAME].is_empty() {
        return missing("name");
    }
    if field_ranges.identity[UID].is_empty() {
        return missing("uid");
    }
    if field_ranges.revision(text) == 0 { missing("resourceVersion") } else { Ok(()) }
}

fn ensure_field_node<'n>(node: &'n mut TrieNode, key: &str) -> &'n mut TrieNode {
    let at = node.fields.iter().position(|(known, _)| **known == *key.as_bytes()).unwrap_or_else(|| {
        node.fields.push((key.as_bytes().into(), TrieNode::default()));
        node.fields.len() - 1
    });
    &mut node.fields[at].1
}

fn ensure_filter_node<'n>(node: &'n mut TrieNode, member: &str, value: &str) -> &'n mut TrieNode {
    let same = |(m, v, _): &(Box<[u8]>, Box<str>, TrieNode)| **m == *member.as_bytes() && **v == *value;
    let at = node.items.iter().position(same).unwrap_or_else(|| {
        node.items.push((member.as_bytes().into(), value.into(), TrieNode::default()));
        node.items.len() - 1
    });
    &mut node.items[at].2
}

/// Scans one value and records the ranges of the wanted fields. A value whose type does not match the path is skipped.
fn collect_field_ranges(
    node: &TrieNode,
    text: &[u8],
    cursor: &mut Cursor<'_>,
    ranges: &mut [Range<usize>],
) -> Result<(), Error> {
    let first = cursor.peek();
    let start = cursor.offset();
    if first == b'{' && !node.items.is_empty() {
        let (mut ahead, mut again) = (*cursor, *cursor);
        if let Some(below) = match_filter(node, text, &mut ahead)? {
            collect_field_ranges(below, text, &mut again, ranges)?;
        }
    }
    if first == b'{' && !node.fields.is_empty() {
        cursor.for_each_member(|key, at| match node.fields.iter().find(|(known, _)| **known == *key) {
            Some((_, below)) => collect_field_ranges(below, text, at, ranges),
            None => at.skip().map(drop),
        })?;
    } else if let Some(below) = node.max.as_deref().filter(|_| first == b'[') {
        let mut best = vec![0..0; node.max_slots.len()];
        cursor.for_each_element(|at| {
            collect_field_ranges(below, text, at, ranges)?;
            for (best, &slot) in best.iter_mut().zip(&node.max_slots) {
                let found = ranges[slot].clone();
                if (found.len(), &text[found.clone()]) > (best.len(), &text[best.clone()]) {
                    *best = found;
                }
            }
            Ok(())
        })?;
        for (best, &slot) in best.into_iter().zip(&node.max_slots) {
            ranges[slot] = best;
        }
    } else if first == b'[' && !node.items.is_empty() {
        cursor.for_each_element(|at| {
            let mut again = *at;
            match match_filter(node, text, at)? {
                Some(below) => collect_field_ranges(below, text, &mut again, ranges),
                None => Ok(()),
            }
        })?;
    } else {
        cursor.skip()?;
    }
    for &slot in node.slot.iter().chain(&node.partial_slots) {
        let range = start..cursor.offset();
        ranges[slot] = if &text[range.clone()] == b"null" { 0..0 } else { range };
    }
    Ok(())
}

/// Scans an object and returns the trie node of the first `[member=value]` filter that it matches.
fn match_filter<'n>(node: &'n TrieNode, text: &[u8], cursor: &mut Cursor<'_>) -> Result<Option<&'n TrieNode>, Error> {
    let mut chosen = None;
    cursor.for_each_member(|key, at| {
        let value = &text[at.skip()?];
        if chosen.is_none() {
            chosen = node.items.iter().find(|(m, v, _)| **m == *key && unquote_json(value) == **v);
        }
        Ok(())
    })?;
    Ok(chosen.map(|(_, _, below)| below))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(paths: &[&str], object: &str, expected: &[&str]) {
        let projection = Projection::new(paths).expect("paths");
        let list = format!(r#"{{"items":[{object}],"metadata":{{"resourceVersion":"7","continue":"c"}}}}"#);
        let (page, batch) = projection.parse_list(list.as_bytes()).expect("list");
        assert_eq!(page, Page { resource_version: "7".into(), continue_token: "c".into() });
        let slots = &batch.changes[0].field_ranges.slots;
        let found: Vec<_> = slots[FIXED_SLOTS..]
            .iter()
            .map(|r| std::str::from_utf8(&list.as_bytes()[r.clone()]).expect("utf-8"))
            .collect();
        assert_eq!(found, expected);
    }

    const META: &str =
        r#""metadata":{"name":"n","uid":"u","resourceVersion":"5","annotations":{"a.b/c":"x"},"z":null}"#;

    #[test]
    fn reads_leaves_subtrees_quoted_keys_and_chosen_items() {
        check(
            &["spec.a", "spec", "metadata.annotations['a.b/c']", "status.conditions[type=Ready].status", "metadata.z"],
            &format!(
                r#"{{{META},"spec":{{"a":1,"b":[{{}}]}},"status":{{"conditions":[{{"type":"X","status":"1"}},{{"status":"True","type":"Ready"}}]}}}}"#
            ),
            &["1", r#"{"a":1,"b":[{}]}"#, "\"x\"", "\"True\"", ""],
        );
        check(
            &["spec.a.b", "status.c[x=y].d"],
            &format!(r#"{{{META},"spec":{{"a":3}},"status":{{"c":"no"}}}}"#),
            &["", ""],
        );
        check(
            &["status[phase=Failed].c", "status[phase=Running].c", "status.c[max].at", "status.phase"],
            &format!(r#"{{{META},"status":{{"c":[{{"at":"10:01"}},{{"at":"09:59"}}],"phase":"Failed"}}}}"#),
            &[r#"[{"at":"10:01"},{"at":"09:59"}]"#, "", "\"10:01\"", "\"Failed\""],
        );
    }

    #[test]
    fn invalid_paths_are_rejected() {
        for path in ["", "a..b", "a['b", "a[b", "a[b].c", "metadata.name"] {
            assert!(matches!(Projection::new(&[path]), Err(Error::Path { .. })), "{path}");
        }
    }

    #[test]
    fn a_watch_is_read_line_by_line_and_its_error_is_an_error() {
        let projection = Projection::new(&[]).expect("paths");
        let event = |kind: &str| format!("{{\"type\":\"{kind}\",\"object\":{{{META}}}}}\n");
        let lines = event("ADDED") + &event("MODIFIED") + &event("DELETED") + &event("BOOKMARK");
        let kinds: Vec<_> =
            projection.parse_watch(lines.as_bytes()).expect("watch").changes.iter().map(|c| c.kind).collect();
        assert_eq!(kinds, [ChangeKind::Put, ChangeKind::Put, ChangeKind::Deleted, ChangeKind::Bookmark]);
        let gone = br#"{"type":"ERROR","object":{"kind":"Status","code":410}}"#;
        assert_eq!(
            projection.parse_watch(gone).map(|_| ()),
            Err(Error::Status(r#"{"kind":"Status","code":410}"#.into()))
        );
        assert!(matches!(
            projection.parse_watch(br#"{"type":"ADDED","object":{"metadata":{"name":"x"}}}"#),
            Err(Error::Metadata { missing: "uid" })
        ));
    }
}
