use serde_json::json;

use super::*;

fn selected(lines: &[&str], query: Query) -> Vec<String> {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, lines);
    messages(&node.records(query))
}

#[test]
fn a_pattern_is_matched_against_each_line_on_its_own() {
    let lines = ["", "a", "b", "a b", "timeout ", "é1", "Refused", "x\ry", ""];
    for grep in ["timeout|refused", "^b", "a$", "^$", r"a\s+b", "[^x]*y", r"\Ab\z", "(?-m)^b", "(?s)a.b", r"^.\d", "z*"]
    {
        let pattern = knarr_value::Pattern::new(grep);
        let expected: Vec<_> = lines.into_iter().filter(|line| pattern.is_match(line)).collect();
        assert!(!expected.is_empty());
        assert_eq!(selected(&lines, Query { grep: grep.to_owned(), ..Query::default() }), expected, "{grep}");
    }
}

#[test]
fn a_pattern_sees_lines_without_their_color_codes() {
    let lines = ["ERR a", "\x1b[1;31mERR\x1b[0m b\x1b[m", "31", "x \x1b[2J\x1b[", "x \x1b[31mERR\x1b[0m c", "ERR d"];
    let cases: [(&str, &[usize]); 5] =
        [("ERR .$", &[0, 1, 4, 5]), ("^ERR", &[0, 1, 5]), ("31", &[2]), ("2J..$", &[3]), (r"\x1b\[31m", &[4])];
    for (grep, expected) in cases {
        let query = Query { grep: grep.to_owned(), ..Query::default() };
        assert_eq!(selected(&lines, query), expected.iter().map(|&at| lines[at]).collect::<Vec<_>>(), "{grep}");
    }
}

#[test]
fn conditions_compare_the_fields_of_json_lines() {
    let lines = [
        r#"{"level":"error","http":{"status":500},"ok":false}"#,
        r#"{"level":"\u0065rror","a.b":"c=d","took":1.50}"#,
        r#"{"level":"info","text":"error"}"#,
        "level=error",
    ];
    let cases: [(&[&str], &[usize]); 8] = [
        (&["level=error"], &[0, 1]),
        (&["level!=error"], &[2, 3]),
        (&["level="], &[3]),
        (&["http.status=500"], &[0]),
        (&["ok=false"], &[0]),
        (&["a.b=c=d"], &[1]),
        (&["took=1.50"], &[1]),
        (&["level=error", "ok!=false"], &[1]),
    ];
    for (conditions, expected) in cases {
        let query = Query { conditions: conditions.iter().map(ToString::to_string).collect(), ..Query::default() };
        assert_eq!(selected(&lines, query), expected.iter().map(|&at| lines[at]).collect::<Vec<_>>(), "{conditions:?}");
    }
}

#[test]
fn bad_input_gets_one_line() {
    let error = |query| Filter::new(query).unwrap_err();
    let grep = |text: &str| error(Query { grep: text.to_owned(), ..Query::default() });
    assert_eq!(grep("a(\n"), r"invalid pattern: missing closing ): `a(\n`");
    assert_eq!(grep(r"\y'"), r"invalid pattern: invalid escape sequence: `\y`");
    assert_eq!(grep(r"\pL{100}"), "invalid pattern: it is too large");
    let condition = error(Query { conditions: vec!["level".to_owned()], ..Query::default() });
    assert_eq!(condition, r#"invalid condition "level": use KEY=VALUE or KEY!=VALUE"#);
    assert!(
        error(Query { label_selector: "a b".to_owned(), ..Query::default() }).starts_with("invalid label selector")
    );
}

#[test]
fn a_line_keeps_the_labels_that_its_pod_had_then() {
    let mut node = Node::new();
    let path = node.start("web");
    for track in ["canary", "stable"] {
        let (labels, owners) = ([("track", track)].into_iter().collect(), vec!["Job/web".to_owned()]);
        node.store.track(&path, Format::Container, Source { labels, owners, ..source("web") }, true).unwrap();
        node.print(&path, [track]);
        node.collect();
    }
    let found = |query| messages(&node.records(query));
    assert_eq!(found(Query { label_selector: "track notin (stable)".to_owned(), ..Query::default() }), ["canary"]);
    assert_eq!(found(Query { workload: "Job/web".to_owned(), ..Query::default() }), ["canary", "stable"]);
    assert_eq!(found(Query { workload: "Job/we".to_owned(), ..Query::default() }), [""; 0]);
    assert_eq!(found(Query { namespace: "other".to_owned(), ..Query::default() }), [""; 0]);
}

#[test]
fn logs_are_merged_by_time_and_cut_by_range_tail_and_limit() {
    let mut node = Node::new();
    node.store.set_max_bytes(4 << 20).unwrap();
    let (paths, lines, start) = (["a", "b", "c"].map(|pod| node.start(pod)), noise(0..12_000), node.time);
    for (index, run) in lines.chunks(50).enumerate() {
        node.print(&paths[index * index % 3 + index / 200], run);
        node.collect();
    }
    assert!(node.segments().len() > 10);
    let found = |query, tail, limit| messages(&read(&mut node.search(query, tail, limit, false)));
    let time = |index: i64| Some(start + (index + 1) * 1001);
    let range = Query { since: time(3333), until: time(9999), ..Query::default() };
    assert!(found(Query::default(), None, None) == lines);
    assert!(found(range.clone(), None, None) == lines[3333..9999]);
    for count in [0, 1, 77, 6666, 20_000] {
        let kept = count.min(6666) as usize;
        assert!(found(range.clone(), Some(count), None) == lines[9999 - kept..9999], "tail {count}");
        assert!(found(range.clone(), None, Some(count)) == lines[3333..3333 + kept], "limit {count}");
    }
    assert_eq!(found(range, Some(5), Some(2)), lines[9994..9996]);
}

#[test]
fn many_logs_are_merged_in_pieces_of_their_blocks() {
    let mut node = Node::new();
    let paths: Vec<_> = (0..40).map(|pod| node.start(&format!("pod-{pod}"))).collect();
    let lines: Vec<_> = (0..40 * 100).map(|number| format!("{number:4000}")).collect();
    for (index, line) in lines.iter().enumerate() {
        node.print(&paths[index % 40], [line]);
    }
    assert!(node.messages() == lines);
}

#[test]
fn the_tail_is_exact_among_lines_with_the_same_time() {
    let node = Node::new();
    let path = node.start("web");
    for line in numbered(0..10) {
        append(&path, format!("{} stdout F {line}\n", rfc3339(node.time)));
    }
    assert_eq!(messages(&read(&mut node.search(Query::default(), Some(3), None, false))), numbered(7..10));
}

#[test]
fn a_follower_gets_the_tail_and_then_new_lines_and_pods() {
    for tail in [0, 1] {
        let mut node = Node::new();
        let path = node.start("web");
        node.print(&path, numbered(0..3));
        let mut follower = node.search(Query::default(), Some(tail as u64), Some(tail as u64 + 2), true);
        let stored = read(&mut follower);
        assert_eq!((messages(&stored), stored.last()), (numbered(3 - tail..3), Some(&json!({"caughtUp": true}))));
        assert_eq!(read(&mut follower), [Value::Null; 0]);
        let other = node.start("other");
        node.print(&other, ["new pod"]);
        node.print(&path, ["new line", "beyond the limit"]);
        node.collect();
        let live = read(&mut follower);
        assert_eq!(messages(&live), ["new pod", "new line"]);
        assert_eq!((live.last(), follower.read()), (Some(&json!({"end": true})), None));
    }
}
