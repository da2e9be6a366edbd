//! How fast a master calls nodes: as fast as it still responds quickly.
//!
//! The master measures two delays: how long a called node takes to arrive, which includes all queues that a request
//! passes, and how late its own timer fires. The rate rises steadily while nodes arrive quickly, and falls by a third when
//! either delay is long.

use std::time::Duration;

/// Calls per second. The floor moves the nodes of a lost master within two minutes, however slow this master seems.
const RATE_MIN: f64 = 200.0;
const RATE_FIRST: f64 = 600.0;
const RATE_MAX: f64 = 5_000.0;
/// How much the rate rises in a second. A steeper rise would overshoot further before the delay shows it.
const RISE_PER_SECOND: f64 = 1_000.0;
const FALL_FACTOR: f64 = 2.0 / 3.0;
/// The rate of calls that only even out the load.
const LEISURE_RATE: f64 = 300.0;
/// The rate rises below the first delay, and falls above the second. Both are well below the second that a request may
/// take.
const FAST: Duration = Duration::from_millis(80);
const SLOW: Duration = Duration::from_millis(150);
/// A late tick makes up for at most this much time, so that no burst follows a stall.
pub(crate) const CREDIT_MAX: Duration = Duration::from_millis(50);
/// After this time without a tick, the measurements are outdated.
const MEMORY: Duration = Duration::from_secs(5);
/// The most arrivals that are kept between two ticks.
const SAMPLES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Pace {
    rate: f64,
    /// The calls that may be made now.
    credit: f64,
    ticked_at: Option<Duration>,
    /// The rate does not fall again before this time, because the last fall cannot have had its effect yet.
    settled_at: Duration,
    arrivals: Vec<Duration>,
}

impl Default for Pace {
    fn default() -> Self {
        Self { rate: RATE_FIRST, credit: 0.0, ticked_at: None, settled_at: Duration::ZERO, arrivals: Vec::new() }
    }
}

impl Pace {
    /// Records how long a called node took to arrive.
    pub fn record_arrival(&mut self, took: Duration) {
        if self.arrivals.len() < SAMPLES_MAX {
            self.arrivals.push(took);
        }
    }

    /// Returns how many nodes may be called now. `is_pressing` is false if the calls only even out the load.
    pub fn tick(&mut self, now: Duration, lateness: Duration, is_pressing: bool) -> usize {
        let elapsed = self.ticked_at.map_or(Duration::MAX, |at| now.saturating_sub(at));
        if elapsed > MEMORY + lateness {
            *self = Self::default();
        }
        self.ticked_at = Some(now);
        let seconds = elapsed.min(CREDIT_MAX).as_secs_f64();
        // Take the median, because a single node may be slow for reasons of its own.
        self.arrivals.sort_unstable();
        let arrival = self.arrivals.get(self.arrivals.len() / 2).copied();
        self.arrivals.clear();
        let delay = lateness.max(arrival.unwrap_or_default());
        if delay > SLOW && now >= self.settled_at {
            self.rate = (self.rate * FALL_FACTOR).max(RATE_MIN);
            self.settled_at = now + delay.min(MEMORY);
        } else if is_pressing && arrival.is_some() && delay < FAST {
            self.rate = (self.rate + RISE_PER_SECOND * seconds).min(RATE_MAX);
        }
        let rate = match is_pressing {
            true => self.rate,
            false if lateness > FAST => 0.0,
            false => self.rate.min(LEISURE_RATE),
        };
        self.credit = self.credit.fract() + rate * seconds;
        self.credit as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(20);

    /// The calls in the last of ten seconds, if each node takes this long to arrive.
    fn calls_per_second(arrival: Option<Duration>, lateness: Duration, is_pressing: bool) -> usize {
        let mut pace = Pace::default();
        let calls = (0..500).map(|tick| {
            arrival.inspect(|took| pace.record_arrival(*took));
            pace.tick(TICK * tick, lateness, is_pressing)
        });
        calls.collect::<Vec<_>>()[450..].iter().sum::<usize>().next_multiple_of(10)
    }

    #[test]
    fn the_rate_follows_the_delay_between_its_limits() {
        let none = Duration::ZERO;
        assert_eq!(calls_per_second(Some(none), none, true), RATE_MAX as usize);
        assert_eq!(calls_per_second(Some(10 * SLOW), none, true), RATE_MIN as usize);
        assert_eq!(calls_per_second(Some(none), 2 * SLOW, true), RATE_MIN as usize);
        assert_eq!(calls_per_second(None, none, true), RATE_FIRST as usize, "nothing shows that there is room");
    }

    #[test]
    fn a_late_master_does_not_even_out_the_load() {
        assert_eq!(calls_per_second(Some(Duration::ZERO), Duration::ZERO, false), LEISURE_RATE as usize);
        assert_eq!(calls_per_second(None, SLOW, false), 0);
    }
}
