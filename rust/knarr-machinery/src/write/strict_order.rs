//! Sorts the errors about unknown and duplicate fields by their place in a JSON body, as Go's decoder reports them.
//!
//! The parser finds the duplicate fields, and the schema finds the unknown fields. Neither records positions. So a body
//! with both kinds of error, which is rare, is scanned once more.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use knarr_schema::error::quote;

/// The longest path that is looked up, to avoid quadratic time. Errors about longer paths sort last.
const PATH_BYTES_MAX: usize = 256;

/// An open object or array.
struct Container {
    /// The length of the container's path.
    path_bytes: usize,
    /// The index of the current item; None in an object.
    index: Option<usize>,
}

/// Sorts errors such as `unknown field "spec.x"` by their position in `body`, which must be valid JSON.
pub(crate) fn sort_by_position(body: &[u8], errors: &mut [String]) {
    // The offsets of the first two occurrences of each quoted path.
    let mut places: BTreeMap<String, Vec<usize>> =
        errors.iter().map(|error| (quoted_path(error).to_owned(), Vec::new())).collect();
    for_each_key(body, |path, at| {
        if path.len() <= PATH_BYTES_MAX
            && let Some(found) = places.get_mut(&quote(path)).filter(|found| found.len() < 2)
        {
            found.push(at);
        }
    });
    errors.sort_by_key(|error| {
        let occurrence = usize::from(error.starts_with("duplicate"));
        places.get(quoted_path(error)).and_then(|found| found.get(occurrence)).copied().unwrap_or(usize::MAX)
    });
}

fn quoted_path(error: &str) -> &str {
    error.split_once(" field ").map_or("", |(_, path)| path)
}

/// Calls `visit` with the path and the offset of each key.
fn for_each_key(body: &[u8], mut visit: impl FnMut(&str, usize)) {
    let (mut path, mut open) = (String::new(), Vec::<Container>::new());
    let (mut at, mut string) = (0, 0..0);
    while let Some(&byte) = body.get(at) {
        match byte {
            b'"' => {
                let start = at;
                at += 1;
                while let Some(inner) = body.get(at).filter(|inner| **inner != b'"') {
                    at += 1 + usize::from(*inner == b'\\');
                }
                string = start..at + 1;
            }
            b':' => {
                path.truncate(open.last().map_or(0, |object| object.path_bytes));
                path.extend((open.len() > 1).then_some('.'));
                let key = body.get(string.clone()).and_then(|key| knarr_value::json::parse(key).ok());
                path.push_str(key.unwrap_or_default().value.as_str().unwrap_or_default());
                visit(&path, string.start);
            }
            b'{' | b'[' => open.push(Container { path_bytes: path.len(), index: (byte == b'[').then_some(0) }),
            b'}' | b']' => drop(open.pop()),
            _ => {}
        }
        if let (b'[' | b',', Some(Container { path_bytes, index: Some(index) })) = (byte, open.last_mut()) {
            *index += usize::from(byte == b',');
            path.truncate(*path_bytes);
            // Writing to a String cannot fail.
            let _ = write!(path, "[{index}]");
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_follow_the_document() {
        let body = br#"{"a":1,"x":"\":{[","l":[{"n":1},{"n":1,"n":2,"\u0079":[]}],"a":2,"z":{}}"#;
        let expected =
            [("unknown", "x"), ("duplicate", "l[1].n"), ("unknown", "l[1].y"), ("duplicate", "a"), ("unknown", "z")];
        let expected = expected.map(|(what, path)| format!("{what} field \"{path}\""));
        let mut errors = expected.clone();
        errors.reverse();
        sort_by_position(body, &mut errors);
        assert_eq!(errors, expected);
    }
}
