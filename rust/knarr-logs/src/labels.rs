//! The labels of a pod, packed into one string. The pod's containers share that string.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The size limit of a line's labels, as JSON. Beyond it, the labels whose keys sort last are left out.
const LABELS_BYTES_MAX: usize = 64 << 10;
/// The JSON overhead of a label: four quotes, a colon and a comma.
const JSON_BYTES_PER_LABEL: usize = 6;

/// A pod's labels, sorted by key. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Labels(Arc<LabelData>);

#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct LabelData {
    text: Box<str>,
    /// Three offsets for each label: the start of the key, the start of the value, and the end of the value.
    offsets: Box<[[u32; 3]]>,
}

impl Labels {
    pub fn len(&self) -> usize {
        self.0.offsets.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.offsets.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.offsets.iter().map(|offsets| self.entry(offsets))
    }

    /// The labels that fit into [`LABELS_BYTES_MAX`].
    pub fn truncated(&self) -> Labels {
        if self.0.text.len() + self.len() * JSON_BYTES_PER_LABEL <= LABELS_BYTES_MAX {
            return self.clone();
        }
        let mut bytes = 0;
        let first = self.iter().take_while(|(key, value)| {
            bytes += key.len() + value.len() + JSON_BYTES_PER_LABEL;
            bytes <= LABELS_BYTES_MAX
        });
        Labels::from_sorted(first)
    }

    fn from_sorted<Text: AsRef<str>>(labels: impl IntoIterator<Item = (Text, Text)>) -> Labels {
        let mut text = String::new();
        let mut append = |part: &str| {
            text.push_str(part);
            u32::try_from(text.len()).expect("an object has far less than 4 GiB")
        };
        let offsets = labels.into_iter().map(|(key, value)| ["", key.as_ref(), value.as_ref()].map(&mut append));
        let offsets = offsets.collect();
        Labels(Arc::new(LabelData { text: text.into(), offsets }))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.text.len() + size_of_val(&*self.0.offsets)
    }

    fn entry(&self, offsets: &[u32; 3]) -> (&str, &str) {
        let [key, value, end] = offsets.map(|offset| offset as usize);
        (&self.0.text[key..value], &self.0.text[value..end])
    }
}

impl knarr_value::selector::Labels for Labels {
    fn label(&self, key: &str) -> Option<&str> {
        let index = self.0.offsets.binary_search_by_key(&key, |offsets| self.entry(offsets).0).ok()?;
        Some(self.entry(&self.0.offsets[index]).1)
    }
}

impl<Text: AsRef<str> + Ord> FromIterator<(Text, Text)> for Labels {
    fn from_iter<I: IntoIterator<Item = (Text, Text)>>(labels: I) -> Labels {
        Labels::from_sorted(BTreeMap::from_iter(labels))
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Labels, D::Error> {
        BTreeMap::<String, String>::deserialize(deserializer).map(Labels::from_sorted)
    }
}

/// Deduplicates equal label sets that were read from different files.
#[derive(Default)]
pub(crate) struct Interner {
    known: HashSet<Labels>,
    /// The size of `known` right after its unused entries were last removed.
    used: usize,
}

impl Interner {
    pub fn intern(&mut self, labels: Labels) -> Labels {
        if let Some(known) = self.known.get(&labels) {
            return known.clone();
        }
        if self.known.len() > self.used + self.used / 8 {
            self.known.retain(|each| Arc::strong_count(&each.0) > 1);
            self.used = self.known.len();
        }
        self.known.insert(labels.clone());
        labels
    }
}
