use super::*;
use crate::value;
use proptest::prelude::*;

fn one(text: &str) -> Value {
    parse_all(text.as_bytes()).unwrap().remove(0).value
}

#[test]
fn scalars_resolve_as_in_kubectl() {
    for (text, expected) in [
        ("0644", value!(420)),
        ("0o644", value!(420)),
        ("0x1F", value!(31)),
        ("0b101", value!(5)),
        ("1_000", value!(1000)),
        ("08", value!(8)),
        ("-12", value!(-12)),
        ("+12", value!(12)),
        ("9223372036854775808", value!(9223372036854775808.0)),
        ("1.0", value!(1)),
        ("1.5", value!(1.5)),
        ("1e3", value!(1000)),
        (".5", value!(0.5)),
        ("1e", value!("1e")),
        ("y", value!(true)),
        ("No", value!(false)),
        ("on", value!(true)),
        ("OFF", value!(false)),
        ("yEs", value!("yEs")),
        ("'y'", value!("y")),
        ("\"0644\"", value!("0644")),
        ("!!str 0644", value!("0644")),
        ("!!int \"7\"", value!(7)),
        ("2001-12-14", value!("2001-12-14")),
        ("2001-12-14T21:59:43Z", value!("2001-12-14T21:59:43Z")),
        ("1:30", value!("1:30")),
        ("1.2.3", value!("1.2.3")),
        ("500m", value!("500m")),
        ("0xg", value!("0xg")),
        ("{a: ~, b: , c: null}", value!({"a": null, "b": null, "c": null})),
        ("{1: a, true: b, 1.5: c}", value!({"1": "a", "true": "b", "1.5": "c"})),
        ("- a\n- - b", value!(["a", ["b"]])),
        ("a: |\n  x\n  y\nb: >-\n  x\n  y", value!({"a": "x\ny\n", "b": "x y"})),
        ("{\"a\": [1, \"\\u00e9\"]}", value!({"a": [1, "é"]})),
        ("a: &x {b: 1}\nc: *x\nd: {<<: *x, e: 2}", value!({"a": {"b": 1}, "c": {"b": 1}, "d": {"e": 2, "b": 1}})),
        ("a: {<<: {b: 1}, b: 2}", value!({"a": {"b": 2}})),
    ] {
        assert_eq!(one(text), expected, "of {text}");
    }
}

#[test]
fn streams_hold_documents() {
    let docs = parse_all(b"# head\n---\na: 1\n---\n---\n# nothing\n---\nb: 2\n...\n").unwrap();
    assert_eq!(docs.iter().map(|d| d.value.to_string()).collect::<Vec<_>>(), [r#"{"a":1}"#, r#"{"b":2}"#]);
    assert!(parse_all(b"").unwrap().is_empty());
    assert!(parse_all(b"# only\n").unwrap().is_empty());
}

#[test]
fn duplicates_are_reported_by_path() {
    let parsed = parse_all(b"a:\n- x: 1\n  x: 2\nb: 1\nb: 2\n").unwrap().remove(0);
    assert_eq!(parsed.duplicates, ["a[0].x", "b"]);
    assert_eq!(parsed.value, value!({"a": [{"x": 2}], "b": 2}));
}

#[test]
fn a_key_that_replaces_a_merged_one_is_no_duplicate() {
    let parsed = parse_all(b"a: 1\n<<: [{a: 2, b: 2}, {a: 3, c: 3}]\nb: 4\nc: 5\nc: 6\n").unwrap().remove(0);
    assert_eq!(parsed.value, value!({"a": 2, "b": 4, "c": 6}));
    assert_eq!((parsed.duplicates, parsed.repeated), (vec!["c".to_owned()], vec![(5, "c".to_owned())]));
}

#[test]
fn json_and_yaml_1_2_are_accepted_where_go_yaml_rejects_them() {
    let long = "k".repeat(2000);
    for (text, expected) in [
        (r#"["\/", "\ud83d\ude00"]"#, value!(["/", "😀"])),
        ("{\"a\"\n: 1}", value!({"a": 1})),
        (&format!("{{\"{long}\":1}}"), value!({(long.as_str()): 1})),
        ("a: b\n\t\n\t# note\nc:\n-\td\n", value!({"a": "b", "c": ["d"]})),
        ("a: |\n  \tb\n", value!({"a": "\tb\n"})),
        ("[::1, http://a/?b, {c: ?d}]", value!(["::1", "http://a/?b", {"c": "?d"}])),
        ("%YAML 1.2\n---\n[&a.b 1, *a.b]", value!([1, 1])),
    ] {
        assert_eq!(one(text), expected, "of {text}");
    }
}

#[test]
fn text_after_a_document_is_an_error() {
    for text in ["  a: 1\nb: 2\n", "{a: 1}\nb\n"] {
        let error = parse_all(text.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "yaml: line 2: did not find expected <document start>");
    }
}

#[test]
fn utf16_is_recognized_by_its_byte_order_mark() {
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let input: Vec<u8> = "\u{feff}a: é😀".encode_utf16().flat_map(bytes).collect();
        assert_eq!(parse_all(&input).unwrap()[0].value, value!({"a": "é😀"}));
        assert!(parse_all(&input[..input.len() - 1]).is_err());
    }
}

#[test]
fn a_path_leads_to_its_line() {
    let root = parse_nodes(b"# head\nbase: &base\n  k: 1\nlist:\n- a\n- k: 2\n  <<: *base\n  own:\n    3\n")
        .unwrap()
        .remove(0);
    let line = |last: &str| root.line_of(&[Step::Key("list".into()), Step::Index(1), Step::Key(last.into())]);
    assert_eq!((root.line_of(&[]), line("own"), line("k"), line("missing")), (2, 8, 3, 6));
}

#[test]
fn errors_have_a_position() {
    for text in ["a: b: c", "a: [1", "a:\n\tb: 1", "a: *nowhere", "a: .nan", "{[1]: 2}", "a: 'x", "%", "<<: 1"] {
        match parse_all(text.as_bytes()) {
            Err(Error::Yaml { line, message, .. }) => {
                assert!(line > 0 && !message.is_empty(), "{text}: {line} {message}")
            }
            other => panic!("{text}: {other:?}"),
        }
    }
    assert_eq!(parse_all(b"a: 1\nb: .inf").unwrap_err().to_string(), "yaml: line 2: unsupported value: +Inf");
}

#[test]
fn depth_and_aliases_are_bounded() {
    assert!(parse_all("[".repeat(100_000).as_bytes()).is_err());
    assert!(parse_all(format!("{}{}", "[".repeat(2000), "]".repeat(2000)).as_bytes()).is_err());
    let mut laughs = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for i in 1..12 {
        let list = vec![format!("*a{}", i - 1); 10].join(", ");
        laughs.push_str(&format!("a{i}: &a{i} [{list}]\n"));
    }
    assert!(parse_all(laughs.as_bytes()).unwrap_err().to_string().contains("excessive aliasing"));
}

/// The limit on aliases counts bytes, not values, because one aliased value may be as large as the request body.
/// An anchor without an alias copies nothing, even if anchors are nested.
#[test]
fn copies_are_bounded_by_their_bytes() {
    let excessive = |text: String| parse_all(text.as_bytes()).unwrap_err().to_string().contains("excessive aliasing");
    let long = "x".repeat(1 << 20);
    assert!(excessive(format!("a: &a {long}\nb: [{}]", "*a,".repeat(1000))));
    assert!(excessive(format!("a: &a {{? {long} : 1}}\nb: [{}]", "*a,".repeat(1000))));
    assert!(parse_all(format!("a: &a {long}\nb: [*a, *a]").as_bytes()).is_ok());
    let nested = |depth: usize, values: usize| {
        let open: String = (0..depth).map(|i| format!("&a{i} [")).collect();
        format!("{open}{}{}", "0,".repeat(values), "]".repeat(depth))
    };
    assert!(parse_all(nested(200, 100_000).as_bytes()).is_ok());
    assert!(excessive(format!("%TAG !a! {long}\n---\n[{}]", "!a!b c,".repeat(1000))));
    // A single anchored value may be as large as a request body.
    assert!(parse_all(nested(1, 1_000_000).as_bytes()).is_ok());
}

/// The budget for aliases grows with the input, so a long comment must not buy gigabytes.
#[test]
fn padding_does_not_raise_the_limit_on_memory() {
    let text = format!("a: &a {}\nb: [{}]\n#{}", "x".repeat(1 << 20), "*a,".repeat(260), " ".repeat(16 << 20));
    let refused = parse_nodes(text.as_bytes()).unwrap_err();
    assert_eq!(refused.to_string(), "yaml: its values take more than the limit of 256 MiB");
}

/// The sort compares the long key with half of the others. Reading all of it each time would take hours.
#[test]
fn a_long_key_is_sorted_among_many_short_ones() {
    let long = "9".repeat(2 << 20);
    let mut map = crate::Map::new();
    map.insert(format!("z{long}"), 0);
    for number in 0..100_000 {
        map.insert(format!("k{number}"), 0);
    }
    assert!(to_string(&Value::Map(map)).ends_with(&format!("k99999: 0\n? z{long}\n: 0\n")));
}

#[test]
fn output_matches_kubectl() {
    let v = value!({
        "metadata": {"name": "a", "labels": {"b": "y", "a": "1", "c": ""}},
        "kind": "Pod",
        "list": [{"name": "x", "args": ["-c", "echo: hi", "- x", "#no", "it's"]}, [1, [2]], {}, []],
        "text": "line 1\nline 2\n",
        "strip": "a\nb",
        "keep": "a\n\n",
        "tab": "a\tb",
        "date": "2024-01-02T03:04:05Z",
        "clock": "1:30",
        "n": 1.5,
        "nothing": null,
        "key10": 1, "key9": 2, "0": 3,
        "long": "word ".repeat(30).trim_end(),
    });
    let expected = r#""0": 3
clock: "1:30"
date: "2024-01-02T03:04:05Z"
keep: |+
  a

key9: 2
key10: 1
kind: Pod
list:
- args:
  - -c
  - 'echo: hi'
  - '- x'
  - '#no'
  - it's
  name: x
- - 1
  - - 2
- {}
- []
long: word word word word word word word word word word word word word word word word
  word word word word word word word word word word word word word word
metadata:
  labels:
    a: "1"
    b: "y"
    c: ""
  name: a
"n": 1.5
nothing: null
strip: |-
  a
  b
tab: "a\tb"
text: |
  line 1
  line 2
"#;
    assert_eq!(to_string(&v), expected);
    assert_eq!(one(expected), v);
}

/// go-yaml's key order is not transitive for keys that mix digits and letters. Sorting must not panic or lose keys.
#[test]
fn keys_that_mix_digits_and_letters_are_all_written() {
    for count in [30, 100, 1000] {
        let keys = (1..count).map(|n: u32| (format!("{:x}", n.wrapping_mul(2_654_435_761) >> 20), Value::Null));
        let map = Value::Map(keys.collect());
        assert_eq!(one(&to_string(&map)), map);
    }
}

#[test]
fn a_long_key_is_written_after_a_question_mark() {
    let key = "k".repeat(2000);
    let v = value!({"a": {(key.as_str()): {"b": 1, "c": [2]}}});
    let expected = format!("a:\n  ? {key}\n  : b: 1\n    c:\n    - 2\n");
    assert_eq!(to_string(&v), expected);
    assert_eq!(one(&expected), v);
}

#[test]
fn yaml_nests_as_deep_as_json() {
    for (open, close) in [("[", "]"), ("- ", "")] {
        let nested = |depth: usize| parse_all(format!("{}1{}", open.repeat(depth), close.repeat(depth)).as_bytes());
        assert!(nested(crate::json::DEPTH_MAX).is_ok());
        assert!(nested(crate::json::DEPTH_MAX + 1).is_err());
    }
}

proptest! {
    #[test]
    fn what_is_written_reads_back(v in crate::json::tests::values()) {
        let v = value!({"v": v});
        let text = to_string(&v);
        let docs = parse_all(text.as_bytes());
        prop_assert!(docs.as_ref().is_ok_and(|d| d.len() == 1 && d[0].value == v), "{} gave {:?}", text, docs);
    }

    #[test]
    fn texts_read_back(s in r"[ \n\t:#'\x22a-y0-9.,\[\]{}&*!|>%@`~?<=-]{0,120}") {
        let v = value!({"s": (s.clone()), "l": [s]});
        let text = to_string(&v);
        let docs = parse_all(text.as_bytes());
        prop_assert!(docs.as_ref().is_ok_and(|d| d.len() == 1 && d[0].value == v), "{} gave {:?}", text, docs);
    }

    #[test]
    fn arbitrary_input_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64), close in r"[-a: \n\[\]{}&*!|>'\x22#?,%]{0,40}") {
        let _ = (parse_all(&bytes), parse_all(close.as_bytes()));
    }
}
