//! Reads the recorded answers of Kubernetes' own code, and compares them with knarr's answers.

use knarr_cel::Val;
use knarr_value::{Value, json};

pub fn read(text: &str) -> Value {
    json::parse(text.as_bytes()).expect("testdata is JSON").value
}

pub fn list<'a>(value: &'a Value, name: &str) -> &'a [Value] {
    value.get(name).and_then(Value::as_list).unwrap_or_default()
}

/// A value as `types.Format` of cel-go writes it.
pub fn show(value: &Val<'_>) -> String {
    let seconds = |value: &Val<'_>| format!("{}", value);
    match value {
        Val::Null => "null".to_owned(),
        Val::Uint(u) => format!("{u}u"),
        Val::Double(d) if d.is_infinite() => format!("double(\"{}Infinity\")", if *d < 0.0 { "-" } else { "" }),
        Val::Double(d) if d.fract() == 0.0 => format!("{d}.0"),
        Val::Double(d) => d.to_string(),
        Val::Str(s) => knarr_value::quote(s),
        Val::Bytes(b) => format!("b\"{}\"", b.iter().map(|b| format!("\\{b:03o}")).collect::<String>()),
        Val::Duration(d) => format!("duration(\"{}s\")", *d as f64 / 1e9),
        Val::Time(t) => {
            let mut text = t.utc.rfc3339().to_string();
            if t.utc.nanos > 0 {
                let fraction = format!(".{:09}", t.utc.nanos);
                text = text.replace('Z', &format!("{}Z", fraction.trim_end_matches('0')));
            }
            format!("timestamp(\"{text}\")")
        }
        Val::List(items) => {
            let items: Vec<String> =
                items.iter().map(|item| item.map_or_else(|f| f.to_string(), |v| show(&v))).collect();
            format!("[{}]", items.join(", "))
        }
        Val::Map(map) => {
            let shown = |(k, v): (Val<'_>, knarr_cel::Result<Val<'_>>)| {
                (show(&k), v.map_or_else(|f| f.to_string(), |v| show(&v)))
            };
            let mut entries: Vec<(String, String)> = map.iter().map(shown).collect();
            entries.sort();
            let entries: Vec<String> = entries.into_iter().map(|(k, v)| format!("{k}: {v}")).collect();
            format!("{{{}}}", entries.join(", "))
        }
        Val::Optional(None) => "optional.none()".to_owned(),
        Val::Optional(Some(value)) => format!("optional.of({})", show(value)),
        other => seconds(other),
    }
}

/// Compares Kubernetes' recorded answer for each expression with knarr's answer, and prints all differences.
pub fn compare(recorded: &[Value], ours: impl Fn(&str) -> Value) {
    let mut differences = Vec::new();
    for theirs in recorded {
        let source = theirs.str_at(&["expression"]);
        let ours = ours(source);
        for name in ["error", "type", "estimate", "value", "fault", "cost", "composed"] {
            let zero = |value: Option<&Value>| value.cloned().filter(|v| !v.is_zero());
            if zero(theirs.get(name)) != zero(ours.get(name)) {
                let text =
                    |v: &Value| v.get(name).map_or("-".to_owned(), |v| v.as_str().map_or(v.to_string(), Into::into));
                differences.push(format!("{source}\n  {name}: {}\n  knarr: {}", text(theirs), text(&ours)));
            }
        }
    }
    println!("{}", differences.join("\n"));
    assert!(differences.is_empty(), "{} of {} expressions differ", differences.len(), recorded.len());
}
