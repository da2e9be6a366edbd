//! Fuzz targets for the parsers that knarr wrote; `sh tests/manual.sh fuzz` runs them.
//!
//! Each module is one target. Its `run` panics if an input violates a property, and its `seeds` makes the first inputs
//! from the project's test data. The programs in `fuzz_targets` only pass these two functions to libFuzzer.

#![allow(clippy::unwrap_used, reason = "a target reports a finding by panicking")]

pub mod cel;
pub mod dns;
pub mod json;
pub mod jsonpath;
pub mod logs;
pub mod mutate;
mod objects;
pub mod patch;
pub mod pattern;
pub mod protobuf;
pub mod raft;
pub mod request;
pub mod selector;
pub mod spdy;
pub mod storage;
pub mod yaml;

// The gateway's two files that parse a URL. Depending on its crate would instrument TLS and HTTP too, which more than
// doubles the time of the build.
#[path = "../../../rust/knarr-gateway/src/query.rs"]
pub mod query;
#[path = "../../../rust/knarr-gateway/src/request_info.rs"]
pub mod request_info;

use std::path::Path;

/// The stack of the server's threads: Rust's default.
const STACK_BYTES: u64 = 2 << 20;
/// A larger allocation fails, even if its memory is never used.
const ADDRESS_SPACE_BYTES: u64 = 3 << 30;

/// Limits stack and memory, and writes the seeds into the directory that `KNARR_FUZZ_SEEDS` names.
pub fn init(seeds: fn() -> Vec<Vec<u8>>) {
    limit_process();
    if let Some(directory) = std::env::var_os("KNARR_FUZZ_SEEDS") {
        for (number, seed) in seeds().iter().enumerate() {
            std::fs::write(Path::new(&directory).join(number.to_string()), seed).unwrap();
        }
    }
}

#[allow(unsafe_code, reason = "the standard library has neither call")]
fn limit_process() {
    for (resource, bytes) in [(libc::RLIMIT_STACK, STACK_BYTES), (libc::RLIMIT_AS, ADDRESS_SPACE_BYTES)] {
        // SAFETY: the call only reads the struct.
        assert_eq!(unsafe { libc::setrlimit(resource, &libc::rlimit { rlim_cur: bytes, rlim_max: bytes }) }, 0);
    }
    // After a stack overflow, libFuzzer's signal handler needs another stack to save the input.
    let memory = vec![0u8; 1 << 20].leak();
    let stack = libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: memory.len() };
    // SAFETY: the memory is never freed, and nothing else uses it.
    assert_eq!(unsafe { libc::sigaltstack(&stack, std::ptr::null_mut()) }, 0);
}

/// Splits an input into records, each after two bytes with its length. The last one may be cut short.
fn records(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = data.split_first_chunk::<2>()?;
        let (record, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        data = rest;
        Some(record)
    })
}

/// The reverse of [`records`].
fn join_records<R: AsRef<[u8]>>(records: impl IntoIterator<Item = R>) -> Vec<u8> {
    let framed = |record: &[u8]| [&u16::try_from(record.len()).unwrap().to_le_bytes(), record].concat();
    records.into_iter().flat_map(|record| framed(record.as_ref())).collect()
}

/// The texts between the double quotes of a Rust file: the cases of a table in a test.
fn string_literals(source: &str) -> Vec<Vec<u8>> {
    let literals = source.lines().flat_map(|line| line.split('"').skip(1).step_by(2));
    literals.map(|literal| literal.replace("\\n", "\n").into_bytes()).collect()
}
