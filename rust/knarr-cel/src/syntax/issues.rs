//! Compile errors in Kubernetes' format: line, column, message, the source line, and a caret below the position.

/// At most this many errors are printed; the others are only counted.
const PRINTED_MAX: usize = 100;
/// Source lines with more bytes than this are left out of error messages.
const LINE_BYTES_MAX: usize = 16_384;

/// A compile error. `at` is an offset in code points, or None if the error is about the whole expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issue {
    pub at: Option<u32>,
    pub message: String,
}

impl Issue {
    pub fn new(at: u32, message: impl Into<String>) -> Self {
        Self { at: Some(at), message: message.into() }
    }
}

/// Renders all errors of an expression in source order:
///
/// ```text
/// ERROR: <input>:1:5: undefined field 'x'
///  | self.x > 1
///  | ....^
/// ```
pub fn render(source: &str, issues: &[Issue]) -> String {
    let lines: Vec<&str> = source.split('\n').collect();
    let mut located: Vec<(Option<(usize, usize)>, &Issue)> =
        issues.iter().map(|issue| (issue.at.map(|at| line_and_column(&lines, at as usize)), issue)).collect();
    located.sort_by_key(|(position, _)| *position);
    let mut printed: Vec<String> = located
        .iter()
        .take(PRINTED_MAX)
        .map(|(position, issue)| render_issue(&lines, *position, &issue.message))
        .collect();
    if issues.len() > PRINTED_MAX {
        printed.push(format!("{} more errors were truncated", issues.len() - PRINTED_MAX));
    }
    printed.join("\n")
}

/// Line and column of an offset, both counted from 0.
fn line_and_column(lines: &[&str], mut at: usize) -> (usize, usize) {
    for (number, line) in lines.iter().enumerate() {
        let length = line.chars().count();
        if at <= length {
            return (number, at);
        }
        at -= length + 1;
    }
    (lines.len().saturating_sub(1), at)
}

fn render_issue(lines: &[&str], position: Option<(usize, usize)>, message: &str) -> String {
    let Some((number, column)) = position else {
        return format!("ERROR: <input>:-1:0: {message}");
    };
    let mut text = format!("ERROR: <input>:{}:{}: {message}", number + 1, column + 1);
    if let Some(line) = lines.get(number).filter(|line| line.len() <= LINE_BYTES_MAX) {
        // Pad wide characters with wide dots, so that the caret lines up.
        let wide = |c: char| c.len_utf8() > 1;
        let before: String = line.chars().take(column).map(|c| if wide(c) { '\u{ff0e}' } else { '.' }).collect();
        let mark = if line.chars().nth(column).is_some_and(wide) { '\u{ff3e}' } else { '^' };
        text.push_str(&format!("\n | {}\n | {before}{mark}", line.replace('\t', " ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_sorted_and_marked() {
        let issues = [Issue::new(7, "second"), Issue::new(2, "first"), Issue { at: None, message: "whole".into() }];
        let expected = "ERROR: <input>:-1:0: whole\n\
                        ERROR: <input>:1:3: first\n | a\u{e9}b c\n | .\u{ff0e}^\n\
                        ERROR: <input>:2:2: second\n | de\n | .^";
        assert_eq!(render("a\u{e9}b c\nde", &issues), expected);
    }

    #[test]
    fn the_hundredth_error_is_the_last() {
        let issues: Vec<Issue> = (0..103).map(|_| Issue::new(0, "x")).collect();
        assert!(render("a", &issues).ends_with("\n3 more errors were truncated"));
    }
}
