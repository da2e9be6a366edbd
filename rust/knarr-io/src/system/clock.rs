//! The machine's clocks, and a way for tests to move them forward.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use knarr_base::{Clock, Instant, WallTime};

/// Nanoseconds by which this process is ahead of the machine.
static OFFSET_NANOS: AtomicU64 = AtomicU64::new(0);

/// A monotonic clock that keeps running while the machine is suspended, so that leases still expire.
#[cfg(target_os = "linux")]
const MONOTONIC: libc::clockid_t = libc::CLOCK_BOOTTIME;
#[cfg(not(target_os = "linux"))]
const MONOTONIC: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// The machine's real clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl SystemClock {
    /// Moves time forward for everything in this process, for test clusters. Sleeping threads do not wake up earlier.
    pub fn advance(by: Duration) {
        OFFSET_NANOS.fetch_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

#[allow(unsafe_code)]
fn read_clock(clock: libc::clockid_t) -> libc::timespec {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is a valid timespec for the call.
    let result = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert_eq!(result, 0, "the clock can be read");
    time
}

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        let time = read_clock(MONOTONIC);
        let machine = time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs();
        Instant(machine.saturating_add(OFFSET_NANOS.load(Ordering::Relaxed)))
    }

    fn wall(&self) -> WallTime {
        let time = read_clock(libc::CLOCK_REALTIME);
        let ahead = i64::try_from(OFFSET_NANOS.load(Ordering::Relaxed) / 1_000).unwrap_or(0);
        WallTime(time.tv_sec * 1_000_000 + time.tv_nsec / 1_000 + ahead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_and_is_about_now() {
        let before = SystemClock.now();
        assert!(SystemClock.now() >= before);
        let system =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970").as_micros();
        assert!(i128::from(SystemClock.wall().0).abs_diff(system as i128) < 10_000_000);
    }
}
