//! Label and field selectors, quantities and times mean the same after they were written and parsed again. Durations
//! and the formats of names get the same text.

use knarr_value::time::Timestamp;
use knarr_value::{FieldSelector, LabelSelector, Quantity, duration, formats, json, quantity, value};

use crate::string_literals;

pub fn run(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let structured = json::from_slice(data).and_then(|value| LabelSelector::from_value(&value));
    for selector in [LabelSelector::parse(text), structured].into_iter().flatten().filter(|one| !one.is_nothing()) {
        let again = LabelSelector::parse(&selector.to_string()).unwrap();
        for labels in [value!({}), value!({"a": "b", "x": "1"}), value!({"a": "", "x": "y"})] {
            assert_eq!(selector.matches(&labels), again.matches(&labels), "{selector} and {again} on {labels}");
        }
    }
    if let Ok(selector) = FieldSelector::parse(text) {
        let again = FieldSelector::parse(&selector.to_string()).unwrap();
        assert!(selector.terms().iter().all(|term| again.terms().contains(term)), "{selector:?} became {again:?}");
    }
    if let Ok(amount) = Quantity::parse(text) {
        assert_eq!(Quantity::parse(&amount.canonical()).unwrap(), amount);
        assert_eq!(Quantity::parse(&quantity::canonicalize(text).unwrap()).unwrap(), amount);
        let _ = (amount.add(&amount).as_milli(), amount.neg().mul(i64::MIN).canonical());
    }
    if let Some(time) = Timestamp::parse(text).ok().filter(Timestamp::is_rfc3339) {
        assert_eq!(Timestamp::parse(&time.rfc3339()).unwrap().seconds, time.seconds);
    }
    let _ = duration::parse(text);
    for (_, format) in formats::FORMATS {
        format(text);
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let tests = [
        include_str!("../../../rust/knarr-value/src/selector/tests.rs"),
        include_str!("../../../rust/knarr-value/src/quantity/tests.rs"),
        include_str!("../../../rust/knarr-value/src/formats/tests.rs"),
        include_str!("../../../rust/knarr-value/src/time.rs"),
        include_str!("../../../rust/knarr-value/src/duration.rs"),
    ];
    let selectors = crate::objects::recorded().filter_map(|object| object.path(&["spec", "selector"]));
    tests.into_iter().flat_map(string_literals).chain(selectors.map(json::to_vec)).collect()
}
