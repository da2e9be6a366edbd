//! Goal: ages and default columns are the same as in kube-apiserver. Kind-specific cells are tested in knarr-kinds.

use knarr_value::json;
use proptest::prelude::*;

use super::*;

#[test]
fn a_kind_without_columns() {
    let object =
        json::parse(br#"{"metadata":{"name":"n","creationTimestamp":"2024-01-01T00:00:00Z"}}"#).expect("JSON").value;
    let none = Columns::build(Vec::new(), |_, _| unreachable!("there is no column")).expect("no columns");
    let names: Vec<_> = none.definitions().iter().map(|c| c.str_at(&["name"]).to_owned()).collect();
    assert_eq!(names, ["Name", "Created At"]);
    assert_eq!(none.cells(&object, WallTime(0)), [Value::from("n"), Value::from("2024-01-01T00:00:00Z")]);
}

#[test]
fn durations_read_as_in_kubernetes() {
    let (minute, hour, day) = (60, 3600, 86_400);
    let cases = [
        (-2, "<invalid>"),
        (-1, "0s"),
        (0, "0s"),
        (119, "119s"),
        (2 * minute, "2m"),
        (2 * minute + 1, "2m1s"),
        (10 * minute - 1, "9m59s"),
        (10 * minute + 59, "10m"),
        (3 * hour - 1, "179m"),
        (3 * hour, "3h"),
        (3 * hour + minute, "3h1m"),
        (8 * hour, "8h"),
        (2 * day - 1, "47h"),
        (2 * day, "2d"),
        (2 * day + hour, "2d1h"),
        (8 * day - 1, "7d23h"),
        (8 * day, "8d"),
        (730 * day - 1, "729d"),
        (730 * day, "2y"),
        (731 * day, "2y1d"),
        (8 * 365 * day, "8y"),
    ];
    for (seconds, text) in cases {
        assert_eq!(human_duration(seconds), text, "{seconds} seconds");
    }
}

proptest! {
    #[test]
    fn any_duration_has_a_text(seconds in any::<i32>()) {
        let text = human_duration(i64::from(seconds));
        prop_assert!(!text.is_empty() && text.len() < 12);
    }
}
