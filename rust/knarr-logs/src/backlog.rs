//! The logs that wait for the collector, served round-robin by namespace and then by log.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::line::Source;

/// A namespace's time slice. One turn of the collector on a busy log takes about this long.
const TIME_SLICE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Backlog {
    by_namespace: BTreeMap<String, VecDeque<PathBuf>>,
    queued: HashSet<PathBuf>,
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.by_namespace.is_empty()
    }

    /// Queues the logs. A log that is already queued keeps its position.
    pub fn add(&mut self, logs: Vec<(PathBuf, Arc<Source>)>) {
        for (path, source) in logs {
            if self.queued.insert(path.clone()) {
                self.by_namespace.entry(source.namespace.clone()).or_default().push_back(path);
            }
        }
    }

    /// Gives each namespace one time slice. `turn` returns whether the log has more. An error skips only that log.
    pub fn run_round(&mut self, mut turn: impl FnMut(&Path) -> io::Result<bool>) -> io::Result<()> {
        let mut result = Ok(());
        for queue in self.by_namespace.values_mut() {
            let began = Instant::now();
            while let Some(path) = queue.pop_front() {
                self.queued.remove(&path);
                match turn(&path) {
                    Ok(true) => {
                        self.queued.insert(path.clone());
                        queue.push_back(path);
                        break;
                    }
                    Ok(false) => {}
                    Err(error) => result = Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
                }
                if began.elapsed() >= TIME_SLICE {
                    break;
                }
            }
        }
        self.by_namespace.retain(|_, queue| !queue.is_empty());
        result
    }
}
