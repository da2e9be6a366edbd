//! A log search finds the lines that its pattern matches one by one. Any query can be written as LogsQL, and any
//! response of VictoriaLogs can be read.
//!
//! An input has a pattern, a label selector and a condition, each on a line, and then the lines of the log.

use knarr_logs::export::VictoriaLogsQuery;
use knarr_logs::{Filter, Format, Query};
use knarr_value::Pattern;

use super::store::{Directory, search};

/// The server limits a pattern too, before it compiles it.
const PATTERN_BYTES_MAX: usize = 128;

pub fn run(data: &[u8]) {
    let input = String::from_utf8_lossy(data);
    let [grep, selector, condition, text] = input.splitn(4, '\n').collect::<Vec<_>>()[..] else { return };
    if grep.len() > PATTERN_BYTES_MAX {
        return;
    }
    let conditions = Vec::from_iter((!condition.is_empty()).then(|| condition.to_owned()));
    let query = Query { grep: grep.to_owned(), label_selector: selector.to_owned(), conditions, ..Query::default() };
    let Ok(filter) = Filter::new(query) else { return };

    let remote = VictoriaLogsQuery::new(filter.clone(), String::new());
    assert!(remote.logsql().bytes().all(|byte| (b' '..=b'~').contains(&byte)));
    remote.decode(text.into()).for_each(drop);

    let directory = Directory::create();
    let records: Vec<_> = text.split('\n').map(|line| format!("2026-12-25T12:00:00Z stdout F {line}\n")).collect();
    directory.append(records.concat().as_bytes());
    let found = search(&directory.open(Format::Container), filter, None);
    // A search reads bytes, so `\B` also matches inside a character.
    if selector.is_empty() && condition.is_empty() && (text.is_ascii() || !grep.contains("\\B")) {
        let pattern = Pattern::new(grep);
        let expected: Vec<_> = text.split('\n').filter(|line| pattern.is_match(line)).collect();
        assert_eq!(found.iter().map(|record| record["message"].as_str().unwrap()).collect::<Vec<_>>(), expected);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    const ROW: &str = r#"{"_time":"2026-12-25T12:00:00Z","_msg":"a","knarr.labels":"{\"app\":\"web\"}"}"#;
    const LINES: &str = "a b\n\ntimeout é1\n{\"level\":\"error\",\"http\":{\"status\":500},\"took\":[1.5]}";
    let mut seeds = vec![
        format!("a\napp in (web),!x\n\n{ROW}"),
        format!("\n\nhttp.status=500\n{LINES}"),
        format!("\napp=web\nlevel!=error\n{LINES}"),
        // For a pattern of this size, the line is too long to be matched at once.
        format!("\\bb$|x{{1000}}y{{1000}}z{{1000}}\n\n\n{}{LINES}", "a ".repeat(1000)),
    ];
    let patterns = ["timeout|refused", "^$", r"a\s+b", "[^x]*y", r"\Ab\z", "(?-m)^b", "(?is)A.b", r"\pL\d", r"\Qa\E"];
    seeds.extend(patterns.map(|grep| format!("{grep}\n\n\n{LINES}")));
    seeds.into_iter().map(String::into_bytes).collect()
}
