//! Buffers an unfinished line. Each container can have two unfinished lines, one per stream. Together they could take
//! too much memory, so long lines are spilled to a file.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Text with more bytes than this is spilled to disk. Equals the size of one containerd or Docker record.
const MEMORY_BYTES_MAX: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Spool {
    /// Holds the first `file_bytes` of the text. After a crash, this file is removed and the runtime's file is reread.
    file: Option<PathBuf>,
    file_bytes: usize,
    rest: Vec<u8>,
}

impl Spool {
    pub fn len(&self) -> usize {
        self.file_bytes + self.rest.len()
    }

    pub fn push(&mut self, text: &[u8]) {
        self.rest.extend_from_slice(text);
    }

    /// Moves a long text to a file in `directory`. If the disk is full, the text stays in memory.
    pub fn spill(&mut self, directory: &Path) {
        static FILES: AtomicU64 = AtomicU64::new(0);
        if self.rest.len() <= MEMORY_BYTES_MAX {
            return;
        }
        let name = || directory.join(format!("line-{}.tmp", FILES.fetch_add(1, Ordering::Relaxed)));
        let file = OpenOptions::new().write(true).create(self.file_bytes == 0).open(self.file.get_or_insert_with(name));
        if file.and_then(|file| file.write_all_at(&self.rest, self.file_bytes as u64)).is_ok() {
            self.file_bytes += std::mem::take(&mut self.rest).len();
        }
    }

    /// Returns the whole text, which is shorter than `len` if the spill file was deleted.
    pub fn read(&self) -> Vec<u8> {
        let mut text = self.file.as_ref().and_then(|path| fs::read(path).ok()).unwrap_or_default();
        text.truncate(self.file_bytes);
        text.extend_from_slice(&self.rest);
        text
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if let Some(path) = &self.file {
            // A leftover file is removed when the store is next opened.
            let _ = fs::remove_file(path);
        }
    }
}
