//! Regular expressions in Go's syntax. An empty alternative matches any text, and a quoted text matches itself.

use knarr_value::{Pattern, pattern};

/// Compiling takes most of the time, and is not knarr's code; longer patterns are only translated.
const COMPILED_BYTES_MAX: usize = 64;

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    pattern::translate_go_syntax(text);
    if text.len() > COMPILED_BYTES_MAX {
        return;
    }
    if pattern::syntax_error(text).is_none() && !text.contains("\\Q") && !text.contains("(?") {
        let with_empty_alternative = format!("|{text}");
        assert_eq!(pattern::syntax_error(&with_empty_alternative), None);
        // A valid pattern can still exceed the memory limit, as `\pL{1000}\pL{1000}` does.
        if let Ok(regex) = pattern::compile(&with_empty_alternative, pattern::COMPILED_BYTES_MAX) {
            assert!(regex.is_match(text));
        }
    }
    if !text.contains("\\E") {
        assert!(Pattern::new(&format!("^\\Q{text}\\E$")).is_match(text));
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let sources = [
        include_str!("../../../rust/knarr-value/src/pattern.rs"),
        include_str!("../../../rust/knarr-schema/src/custom/formats.rs"),
    ];
    sources.into_iter().flat_map(crate::string_literals).collect()
}
