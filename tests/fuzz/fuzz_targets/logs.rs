#![no_main]

use knarr_fuzz::logs::{run, seeds};

libfuzzer_sys::fuzz_target!(init: knarr_fuzz::init(seeds), |data: &[u8]| run(data));
