//! The series of one metric, by their label values.

use parking_lot::RwLock;

/// Beyond this number of series, values are recorded in one series with empty labels.
const SERIES_MAX: usize = 256;

/// A metric with one series `T` per combination of `N` label values. Lookup is linear, since series are few.
pub struct Family<T, const N: usize> {
    names: [&'static str; N],
    create: fn() -> T,
    series: RwLock<Vec<([Box<str>; N], T)>>,
}

impl<T, const N: usize> Family<T, N> {
    pub const fn new(names: [&'static str; N], create: fn() -> T) -> Self {
        Self { names, create, series: RwLock::new(Vec::new()) }
    }

    /// Finds or creates the series with these label values, and passes it to `record`.
    pub fn with(&self, values: [&str; N], record: impl FnOnce(&T)) {
        let find = |all: &[([Box<str>; N], T)], values: [&str; N]| {
            all.iter().position(|(known, _)| known.iter().map(|value| &**value).eq(values))
        };
        let all = self.series.read();
        if let Some(at) = find(&all, values) {
            return record(&all[at].1);
        }
        drop(all);
        let mut all = self.series.write();
        let values = if all.len() < SERIES_MAX { values } else { [""; N] };
        let at = find(&all, values).unwrap_or_else(|| {
            all.push((values.map(Box::from), (self.create)()));
            all.len() - 1
        });
        record(&all[at].1);
    }

    /// Calls `write` with the escaped labels of each series.
    pub fn for_each(&self, mut write: impl FnMut(&str, &T)) {
        for (values, series) in self.series.read().iter() {
            let pairs =
                self.names.iter().zip(values).map(|(name, value)| format!("{name}=\"{}\"", escape_label_value(value)));
            write(&pairs.collect::<Vec<_>>().join(","), series);
        }
    }
}

fn escape_label_value(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    #[test]
    fn series_are_bounded_and_their_labels_escaped() {
        let family = Family::new(["a"], AtomicU64::default);
        for value in ["\"\\\n".to_owned()].into_iter().chain((1..2 * SERIES_MAX).map(|number| number.to_string())) {
            family.with([&value], |count| _ = count.fetch_add(1, Relaxed));
        }
        let mut all = Vec::new();
        family.for_each(|labels, count| all.push(format!("{labels} {}", count.load(Relaxed))));
        assert_eq!(all[0], r#"a="\"\\\n" 1"#);
        assert_eq!(all[SERIES_MAX..], [format!("a=\"\" {SERIES_MAX}")]);
    }
}
