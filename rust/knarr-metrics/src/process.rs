//! The metrics of this process, under the names of Prometheus' client libraries.

use std::fs::read_to_string;

use crate::{write_header, write_sample};

/// The unit of times in /proc, which is fixed on x86-64 and arm64.
const TICKS_PER_SECOND: f64 = 100.0;

/// Appends this process's CPU time, memory and start time. They are omitted if /proc cannot be read.
pub fn write_process_metrics(out: &mut String) {
    let [stat, status, limits, system] = ["/proc/self/stat", "/proc/self/status", "/proc/self/limits", "/proc/stat"]
        .map(|path| read_to_string(path).unwrap_or_default());
    // The command's name may contain spaces, so skip to its closing parenthesis.
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |at: usize| fields.get(at)?.parse::<f64>().ok();
    let cpu = ticks(11).zip(ticks(12)).map(|(user, system)| (user + system) / TICKS_PER_SECOND);
    let start = number_after(&system, "btime").zip(ticks(19)).map(|(boot, ticks)| boot + ticks / TICKS_PER_SECOND);
    // Use `status`, which counts in KiB. `stat` counts pages, whose size differs between arm64 kernels.
    let resident = number_after(&status, "VmRSS:").map(|kibibytes| kibibytes * 1024.0);
    for (name, kind, help, value) in [
        ("process_cpu_seconds_total", "counter", "User and system CPU time.", cpu),
        ("process_max_fds", "gauge", "The limit of open files.", number_after(&limits, "Max open files")),
        ("process_resident_memory_bytes", "gauge", "Resident memory.", resident),
        ("process_start_time_seconds", "gauge", "Start of the process, in seconds since 1970.", start),
    ] {
        if let Some(value) = value {
            write_header(out, name, kind, help);
            write_sample(out, name, "", value);
        }
    }
}

/// The first number on the line that begins with `key`.
fn number_after(text: &str, key: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_found_by_the_start_of_its_line() {
        assert_eq!(number_after("VmHWM:\t    4096 kB\nVmRSS:\t    2048 kB\n", "VmRSS:"), Some(2048.0));
        assert_eq!(number_after("", "btime"), None);
    }
}
