//! The seats of each priority level, and the requests that wait for one.
//!
//! A level always gets its own seats. It can also borrow free seats of other levels, within their lending limits and
//! its own borrowing limit. When seats become free, a level hands them to its flows in round-robin order, so that one
//! busy client does not block the others.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::metrics::write_header;

/// The settings of a PriorityLevelConfiguration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Level {
    Exempt,
    Limited {
        shares: u32,
        /// The percentage of the level's seats that other levels may use while they are free.
        lendable: u32,
        /// The maximum borrowed seats, as a percentage of the level's own.
        borrows: Option<u32>,
        /// Maximum number of waiting requests; 0: requests never wait.
        queued: usize,
        /// Maximum number of waiting requests per flow.
        queued_of_flow: usize,
    },
}

/// The result of asking for a seat.
pub enum SeatOutcome {
    Exempt,
    Taken(Seat),
    Waits(oneshot::Receiver<Seat>),
    Refused,
}

/// A seat held by a running request. Dropping it passes the seat to the next waiting request.
pub struct Seat {
    seats: Arc<Seats>,
    level: Option<Arc<str>>,
}

impl Drop for Seat {
    fn drop(&mut self) {
        if let Some(level) = self.level.take() {
            self.seats.dispatch(Some(level));
        }
    }
}

#[derive(Default)]
struct LevelState {
    /// The level's nominal seats. None for an exempt level.
    nominal: Option<usize>,
    seats_max: usize,
    queued: usize,
    queued_of_flow: usize,
    busy: usize,
    waiting: usize,
    refused: u64,
    /// Requests that got a seat after waiting.
    dequeued: u64,
    flows: BTreeMap<Arc<str>, VecDeque<oneshot::Sender<Seat>>>,
    turns: VecDeque<Arc<str>>,
}

/// A metric's name, its description, and its value for a level.
type Gauge = (&'static str, &'static str, fn(&LevelState) -> usize);

struct State {
    busy: usize,
    waiting: usize,
    timed_out: u64,
    levels: BTreeMap<Arc<str>, LevelState>,
}

pub struct Seats {
    total: usize,
    state: Mutex<State>,
}

impl Seats {
    pub fn new(total: usize) -> Self {
        Self { total, state: Mutex::new(State { busy: 0, waiting: 0, timed_out: 0, levels: BTreeMap::new() }) }
    }

    /// Redistributes the seats among these levels. Running requests keep their seats.
    pub fn set_levels(self: &Arc<Self>, levels: &BTreeMap<Arc<str>, Level>) {
        let limited = |level: &Level| if let Level::Limited { shares, .. } = level { *shares as usize } else { 0 };
        let shares = levels.values().map(limited).sum::<usize>().max(1);
        let nominal = |level: &Level| (limited(level) * self.total).div_ceil(shares);
        let lent = |level: &Level| match level {
            Level::Limited { lendable, .. } => nominal(level) * *lendable as usize / 100,
            Level::Exempt => 0,
        };
        let lent_by_all: usize = levels.values().map(lent).sum();
        let mut state = self.state.lock();
        for (name, level) in levels {
            let usage = state.levels.entry(name.clone()).or_default();
            match level {
                Level::Exempt => usage.nominal = None,
                Level::Limited { borrows, queued, queued_of_flow, .. } => {
                    let seats = nominal(level);
                    let by_others = lent_by_all - lent(level);
                    let borrowed = borrows.map_or(by_others, |percent| by_others.min(seats * percent as usize / 100));
                    (usage.nominal, usage.seats_max) = (Some(seats), seats + borrowed);
                    (usage.queued, usage.queued_of_flow) = (*queued, *queued_of_flow);
                }
            }
        }
        // A deleted level remains until it has no more requests.
        state.levels.retain(|name, usage| levels.contains_key(name) || usage.busy + usage.waiting > 0);
        drop(state);
        self.dispatch(None);
    }

    /// Requests a seat of a level for one of its flows.
    pub fn request(self: &Arc<Self>, level: &Arc<str>, flow: &str) -> SeatOutcome {
        let mut state = self.state.lock();
        let State { busy, waiting, levels, .. } = &mut *state;
        let Some(usage) = levels.get_mut(level) else { return SeatOutcome::Refused };
        let Some(nominal) = usage.nominal else { return SeatOutcome::Exempt };
        if usage.waiting == 0 && usage.has_room(nominal, *busy < self.total) {
            usage.busy += 1;
            *busy += 1;
            return SeatOutcome::Taken(Seat { seats: self.clone(), level: Some(level.clone()) });
        }
        let of_flow = usage.flows.get(flow).map_or(0, VecDeque::len);
        if usage.waiting >= usage.queued || of_flow >= usage.queued_of_flow {
            usage.refused += 1;
            return SeatOutcome::Refused;
        }
        let (sender, receiver) = oneshot::channel();
        match usage.flows.get_mut(flow) {
            Some(queue) => queue.push_back(sender),
            None => {
                let flow: Arc<str> = flow.into();
                usage.turns.push_back(flow.clone());
                usage.flows.insert(flow, VecDeque::from([sender]));
            }
        }
        usage.waiting += 1;
        *waiting += 1;
        SeatOutcome::Waits(receiver)
    }

    /// Gives free seats to waiting requests. `ended` is the level of a request that has just ended, if any. That
    /// request's seat is released first.
    fn dispatch(self: &Arc<Self>, mut ended: Option<Arc<str>>) {
        let mut state = self.state.lock();
        let State { busy, waiting, levels, .. } = &mut *state;
        loop {
            if let Some(level) = ended.take() {
                *busy -= 1;
                if let Some(usage) = levels.get_mut(&level) {
                    usage.busy -= 1;
                }
            }
            if *waiting == 0 {
                return;
            }
            let free = *busy < self.total;
            let next = levels.iter_mut().find(|(_, usage)| {
                usage.waiting > 0 && usage.nominal.is_none_or(|nominal| usage.has_room(nominal, free))
            });
            let Some((name, usage)) = next else { return };
            let Some(sender) = usage.pop_next_waiter() else { return };
            usage.busy += 1;
            *busy += 1;
            *waiting -= 1;
            let seat = Seat { seats: self.clone(), level: Some(name.clone()) };
            // If the request was cancelled, release its seat in this loop. Dropping the seat would deadlock on the
            // state lock.
            if let Err(mut seat) = sender.send(seat) {
                ended = seat.level.take();
            }
        }
    }

    /// Counts the requests that have left a level's queues. Waiters use it to detect a stall.
    pub fn dequeued_count(&self, level: &str) -> u64 {
        self.state.lock().levels.get(level).map_or(0, |usage| usage.dequeued)
    }

    pub fn count_timeout(&self) {
        self.state.lock().timed_out += 1;
    }

    pub fn write_metrics(&self, out: &mut String) {
        let state = self.state.lock();
        let refused = state.levels.values().map(|usage| usage.refused).sum::<u64>() + state.timed_out;
        write_header(out, "apiserver_flowcontrol_rejected_requests_total", "counter", "Requests answered 429.");
        let _ = writeln!(out, "apiserver_flowcontrol_rejected_requests_total {refused}");
        let gauges: [Gauge; 3] = [
            ("nominal_limit_seats", "Seats of a level's own.", |usage| usage.nominal.unwrap_or(0)),
            ("current_executing_seats", "Seats in use.", |usage| usage.busy),
            ("current_inqueue_requests", "Requests that wait for a seat.", |usage| usage.waiting),
        ];
        for (name, help, value) in gauges {
            let name = format!("apiserver_flowcontrol_{name}");
            write_header(out, &name, "gauge", help);
            for (level, usage) in &state.levels {
                let _ = writeln!(out, "{name}{{priority_level=\"{level}\"}} {}", value(usage));
            }
        }
    }
}

impl LevelState {
    fn has_room(&self, nominal: usize, has_free_seats: bool) -> bool {
        self.busy < nominal || (has_free_seats && self.busy < self.seats_max)
    }

    /// Dequeues the next waiting request, taking the flows in round-robin order.
    fn pop_next_waiter(&mut self) -> Option<oneshot::Sender<Seat>> {
        let flow = self.turns.pop_front()?;
        let queue = self.flows.get_mut(&flow)?;
        let sender = queue.pop_front();
        if queue.is_empty() {
            self.flows.remove(&flow);
        } else {
            self.turns.push_back(flow);
        }
        self.waiting -= 1;
        self.dequeued += 1;
        sender
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(shares: u32, lendable: u32, queued: usize) -> Level {
        Level::Limited { shares, lendable, borrows: None, queued, queued_of_flow: queued }
    }

    fn seats(total: usize, levels: &[(&str, Level)]) -> Arc<Seats> {
        let seats = Arc::new(Seats::new(total));
        seats.set_levels(&levels.iter().map(|(name, level)| ((*name).into(), level.clone())).collect());
        seats
    }

    fn taken(outcome: SeatOutcome) -> Option<Seat> {
        if let SeatOutcome::Taken(seat) = outcome { Some(seat) } else { None }
    }

    #[test]
    fn a_level_has_its_own_and_borrows_what_is_lent() {
        let levels = [("a", limited(1, 0, 0)), ("b", limited(1, 50, 0)), ("free", Level::Exempt)];
        let (seats, a, b) = (seats(4, &levels), "a".into(), "b".into());
        let mut held: Vec<_> = (0..3).filter_map(|_| taken(seats.request(&a, ""))).collect();
        assert_eq!(held.len(), 3, "two of its own, and one that b lends");
        assert!(matches!(seats.request(&a, ""), SeatOutcome::Refused));
        held.extend((0..2).filter_map(|_| taken(seats.request(&b, ""))));
        assert_eq!(held.len(), 5, "what was lent is b's all the same");
        assert!(matches!(seats.request(&b, ""), SeatOutcome::Refused), "a lends nothing");
        assert!(matches!(seats.request(&"free".into(), ""), SeatOutcome::Exempt));
        drop(held);
        assert!(taken(seats.request(&a, "")).is_some());
    }

    #[test]
    fn flows_take_turns_and_who_gave_up_is_passed_over() {
        let (seats, level) = (seats(1, &[("l", limited(1, 0, 9))]), "l".into());
        let first = taken(seats.request(&level, "busy"));
        let wait = |flow: &str| {
            let SeatOutcome::Waits(turn) = seats.request(&level, flow) else { panic!("no seat is free") };
            turn
        };
        let (mut second, gone, mut third, mut other) = (wait("busy"), wait("busy"), wait("busy"), wait("other"));
        drop((first, gone));
        let seat = second.try_recv();
        assert!(seat.is_ok() && other.try_recv().is_err());
        drop(seat);
        let seat = other.try_recv();
        assert!(seat.is_ok() && third.try_recv().is_err(), "the other flow is next");
        drop(seat);
        assert!(third.try_recv().is_ok());
        assert_eq!(seats.state.lock().waiting, 0);
    }
}
