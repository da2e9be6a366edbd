#![no_main]

use knarr_fuzz::patch::{run, seeds};

libfuzzer_sys::fuzz_target!(init: knarr_fuzz::init(seeds), |data: &[u8]| run(data));
libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, size_max: usize, seed: u32| {
    knarr_fuzz::mutate::json(data, size, size_max, seed)
        .unwrap_or_else(|| libfuzzer_sys::fuzzer_mutate(data, size, size_max))
});
