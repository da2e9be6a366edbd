//! A log store in a temporary directory, with one log.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use knarr_logs::{Filter, Format, Options, Search, Source, Store};
use serde_json::Value;

pub struct Directory(pub PathBuf);

impl Directory {
    pub fn create() -> Directory {
        let path = std::env::temp_dir().join(format!("knarr-fuzz-{}", std::process::id()));
        fs::create_dir_all(path.join("store")).unwrap();
        Directory(path)
    }

    pub fn log(&self) -> PathBuf {
        self.0.join("0.log")
    }

    pub fn append(&self, bytes: &[u8]) {
        OpenOptions::new().create(true).append(true).open(self.log()).unwrap().write_all(bytes).unwrap();
    }

    pub fn open(&self, format: Format) -> Arc<Store> {
        let (directory, node) = (self.0.join("store"), "a".to_owned());
        let store = Store::open(Options { directory, node, max_bytes: 1 << 30, max_age_seconds: u64::MAX }).unwrap();
        let source = Source { labels: [("app", "web")].into_iter().collect(), ..Source::default() };
        store.track(&self.log(), format, source, true).unwrap();
        store
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).unwrap();
    }
}

/// The records of the lines that a search finds. All records must be JSON, and the last one the end.
pub fn search(store: &Arc<Store>, filter: Filter, tail: Option<u64>) -> Vec<Value> {
    let mut search = Search::new(store.clone(), filter, tail, None, false);
    let bytes = std::iter::from_fn(|| search.read()).map(|(records, _)| records).collect::<Vec<_>>().concat();
    assert!(bytes.ends_with(b"{\"end\":true}\n"));
    let records = bytes.split_inclusive(|&byte| byte == b'\n').map(|line| serde_json::from_slice(line).unwrap());
    records.filter(|record: &Value| record.get("message").is_some()).collect()
}
