//! The cost of compiling a device selector and its regular expressions.

use knarr_value::pattern;
use regex::Regex;

/// Kubernetes' limit for the estimated and the actual cost of a selector.
pub const COST_MAX: u64 = 1_000_000;
/// The cost of compiling one byte of an expression or a pattern.
pub const SOURCE_BYTE_COST: u64 = 20;

/// Compiles a pattern and adds the effort to `work`. Fails if `work` would exceed [`COST_MAX`]. The crate `regex` does
/// not report the size of a compiled pattern, so this tries increasing size limits, and charges for each attempt.
pub fn compile_pattern(source: &str, work: &mut u64) -> Result<Regex, String> {
    let mut result = Err("the regular expressions are too large".to_owned());
    for bytes_max in [16 << 10, 128 << 10, 1 << 20] {
        *work = work.saturating_add(parsing_cost(source) + bytes_max as u64 / 4);
        if *work > COST_MAX {
            break;
        }
        result = pattern::compile(source, bytes_max);
        if result.is_ok() {
            break;
        }
    }
    result
}

/// The cost of parsing a pattern. In a case-insensitive pattern, the parser visits each character of a character class.
/// That takes milliseconds for a wide class, so such classes cost extra.
fn parsing_cost(pattern: &str) -> u64 {
    const WIDE_CLASS_COST: u64 = 100_000;
    const WIDE_CLASSES: [&str; 9] = [r"\p", r"\P", r"\x{", r"\u", r"\U", r"\D", r"\S", r"\W", "[:^"];
    let sets_flag = |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
    let mut wide_classes = 0;
    if pattern.split("(?").skip(1).any(sets_flag) {
        wide_classes += WIDE_CLASSES.iter().map(|class| pattern.matches(class).count()).sum::<usize>();
        wide_classes += pattern.chars().filter(|character| character.len_utf8() > 2).count();
    }
    pattern.len() as u64 * SOURCE_BYTE_COST + wide_classes as u64 * WIDE_CLASS_COST
}
