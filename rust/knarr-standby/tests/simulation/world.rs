//! Three masters and their nodes in virtual time. Each master has a third of a core, and works through one queue.
//!
//! Messages to or from a host that cannot be reached wait, as in TCP, and arrive in order when it can.

use std::collections::BTreeMap;
use std::time::Duration;

use knarr_standby::{
    Address, BEAT, Choice, Event, Handover, HoldId, LinkId, Message, Peer, Role, Roster, State, Status, spread_for,
};

pub const MASTERS: usize = 3;
const LATENCY: Duration = Duration::from_millis(1);
/// What a master spends on each kind of work, on a third of a core.
const HANDSHAKE: Duration = Duration::from_micros(2_400);
const REQUEST: Duration = Duration::from_micros(150);
const RESUMPTION: Duration = Duration::from_micros(600);
const WRITE: Duration = Duration::from_micros(45);
/// After these times without contact, a node gives up a dial, finds a master silent, and closes the connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
const SILENT_AFTER: Duration = Duration::from_secs(15);
const CLOSED_AFTER: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    On,
    /// The process is frozen, or its host is lost.
    Silent,
    /// The process has ended, and its host resets connections.
    Off,
}

/// One hold, as both sides know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stream {
    node: usize,
    link: LinkId,
    hold: (Role, u32),
}

#[derive(Clone, Debug)]
enum Packet {
    Dial,
    Hold((Role, u32)),
    /// An event for the node; with the hold on which it comes, if any.
    Reply(Event, Option<(Role, u32)>),
}

#[derive(Clone, Debug)]
enum Step {
    Wake(usize),
    Deliver(usize, LinkId, Packet),
    Tick(usize),
    Beat(usize),
    /// Lets the nodes notice masters that they cannot reach.
    Sweep,
}

struct Connection {
    master: usize,
    hold: Option<(Role, u32)>,
    held: Option<HoldId>,
    is_open: bool,
    is_silent: bool,
    unreachable_since: Option<Duration>,
    stalled: Vec<Packet>,
}

pub struct Node {
    pub choice: Choice,
    links: BTreeMap<LinkId, Connection>,
    wake_at: Option<Duration>,
    /// The master that has the watches.
    pub primary: Option<usize>,
    pub moves: u32,
    pub moved_at: Duration,
    /// A master that only this node cannot reach.
    pub cut_from: Option<usize>,
}

pub struct Master {
    pub power: Power,
    roster: Roster<Stream>,
    peers: [Peer; MASTERS],
    handover: Option<Handover>,
    is_serving: bool,
    busy_until: Duration,
    tick_at: Option<Duration>,
    /// The longest time that a request has waited.
    pub longest_wait: Duration,
}

pub struct World {
    pub now: Duration,
    pub masters: Vec<Master>,
    pub nodes: Vec<Node>,
    /// Pairs of masters in which the first gets no response from the second.
    pub blind: Vec<(usize, usize)>,
    pub handshakes: u64,
    /// How often a node has lost its primary without getting another at once.
    pub outages: u64,
    /// Whether a connection may be stalled, so that the next sweep is needed.
    is_disturbed: bool,
    steps: BTreeMap<(Duration, u64), Step>,
    scheduled: u64,
}

fn member_of(master: usize) -> u64 {
    master as u64 + 1
}

impl Master {
    fn new(nodes: usize, now: Duration) -> Self {
        let mut roster = Roster::default();
        roster.announce(Some(10), spread_for(nodes as u64));
        roster.set_serving(true, now);
        Self {
            power: Power::On,
            roster,
            peers: Default::default(),
            handover: None,
            is_serving: true,
            busy_until: now,
            tick_at: None,
            longest_wait: Duration::ZERO,
        }
    }

    /// Queues work, and returns when it is done.
    fn work(&mut self, cost: Duration, now: Duration) -> Duration {
        self.busy_until = self.busy_until.max(now) + cost;
        self.longest_wait = self.longest_wait.max(self.busy_until - now);
        self.busy_until
    }

    fn state(&self) -> State {
        match self.handover {
            Some(_) => State::Leaving,
            None if self.is_serving => State::Ready,
            None => State::Unready,
        }
    }
}

impl World {
    /// Starts the nodes, 200 a second, and runs until they have settled.
    pub fn new(seed: u64, count: usize) -> Self {
        let addresses: Vec<Address> = (0..MASTERS).map(|master| master.to_string().into()).collect();
        let node = |number: usize| {
            let mut choice = Choice::new(knarr_base::rng::mix(seed << 32 | number as u64), None);
            choice.set_masters(&addresses);
            let (links, moved_at) = (BTreeMap::new(), Duration::ZERO);
            Node { choice, links, wake_at: None, primary: None, moves: 0, moved_at, cut_from: None }
        };
        let mut world = Self {
            now: Duration::ZERO,
            masters: (0..MASTERS).map(|_| Master::new(count, Duration::ZERO)).collect(),
            nodes: (0..count).map(node).collect(),
            blind: Vec::new(),
            handshakes: 0,
            outages: 0,
            is_disturbed: false,
            steps: BTreeMap::new(),
            scheduled: 0,
        };
        for number in 0..count {
            let at = Duration::from_millis(5 * number as u64);
            world.nodes[number].wake_at = Some(at);
            world.schedule(at, Step::Wake(number));
        }
        (0..MASTERS).for_each(|master| world.schedule(BEAT / 3 * master as u32, Step::Beat(master)));
        world.schedule(Duration::ZERO, Step::Sweep);
        world.run_until(Duration::from_secs(600), Self::is_settled).expect("the nodes settle");
        world.run_for(Duration::from_secs(10));
        world.reset_counts();
        world
    }

    pub fn reset_counts(&mut self) {
        self.handshakes = 0;
        self.nodes.iter_mut().for_each(|node| node.moves = 0);
        self.masters.iter_mut().for_each(|master| master.longest_wait = Duration::ZERO);
    }

    pub fn is_settled(&self) -> bool {
        self.nodes.iter().all(|node| node.choice.is_settled())
    }

    /// Whether each node has its watches at a master that it can use.
    pub fn is_served(&self) -> bool {
        (0..self.nodes.len()).all(|node| {
            self.nodes[node].primary.is_some_and(|at| self.can_reach(node, at) && self.masters[at].power == Power::On)
        })
    }

    pub fn nodes_at(&self, master: usize) -> usize {
        self.nodes.iter().filter(|node| node.primary == Some(master)).count()
    }

    /// Whether a node sends its renewals to this master.
    pub fn has_renewals(&self, master: usize) -> bool {
        self.nodes.iter().any(|node| node.choice.lease_link().is_some_and(|link| node.links[&link].master == master))
    }

    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(entry) = self.steps.first_entry().filter(|entry| entry.key().0 <= end) {
            self.now = entry.key().0;
            let step = entry.remove();
            self.take(step);
        }
        self.now = end;
    }

    /// Returns how long it took until the condition held, or None if that is beyond the limit.
    pub fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> Option<Duration> {
        let began = self.now;
        while !condition(self) {
            if self.now >= began + limit {
                return None;
            }
            self.run_for(limit / 50);
        }
        Some(self.now - began)
    }

    pub fn freeze(&mut self, master: usize) {
        if self.masters[master].power == Power::On {
            self.masters[master].power = Power::Silent;
        }
    }

    pub fn kill(&mut self, master: usize) {
        self.masters[master].power = Power::Off;
        for node in 0..self.nodes.len() {
            let links = self.nodes[node].links.iter().filter(|(_, link)| link.master == master);
            for id in links.map(|(id, _)| *id).collect::<Vec<_>>() {
                self.report(node, id, Event::Closed);
            }
        }
    }

    /// Lets a frozen master go on, or starts one that is off.
    pub fn revive(&mut self, master: usize) {
        if self.masters[master].power == Power::Off {
            self.kill(master);
            self.masters[master] = Master::new(self.nodes.len(), self.now);
        }
        self.masters[master].power = Power::On;
        self.masters[master].tick_at = None;
        self.plan_tick(master);
    }

    pub fn leave(&mut self, master: usize) {
        let now = self.now;
        self.masters[master].handover.get_or_insert(Handover::new(now));
        self.masters[master].roster.leave(now);
        self.plan_tick(master);
    }

    pub fn set_serving(&mut self, master: usize, is_serving: bool) {
        self.masters[master].is_serving = is_serving;
        self.masters[master].roster.set_serving(is_serving, self.now);
        self.plan_tick(master);
    }

    pub fn bind_pod(&mut self, node: usize) {
        for master in 0..MASTERS {
            self.masters[master].roster.record_pod_change(&node.to_string(), self.now);
            self.plan_tick(master);
        }
    }

    fn can_reach(&self, node: usize, master: usize) -> bool {
        self.masters[master].power != Power::Silent && self.nodes[node].cut_from != Some(master)
    }

    fn schedule(&mut self, at: Duration, step: Step) {
        self.scheduled += 1;
        self.steps.insert((at.max(self.now), self.scheduled), step);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Wake(node) if self.nodes[node].wake_at == Some(self.now) => {
                self.nodes[node].wake_at = None;
                self.advance(node);
            }
            Step::Deliver(node, link, packet) => self.deliver(node, link, packet),
            Step::Tick(master) if self.masters[master].tick_at == Some(self.now) => self.tick(master),
            Step::Beat(master) => self.beat(master),
            Step::Sweep => self.sweep(),
            Step::Wake(_) | Step::Tick(_) => {}
        }
    }

    fn report(&mut self, node: usize, link: LinkId, event: Event) {
        self.nodes[node].choice.handle(link, event, self.now);
        self.advance(node);
    }

    /// Does what the pair of knarr-client does.
    fn advance(&mut self, number: usize) {
        let (now, node) = (self.now, &mut self.nodes[number]);
        let due = node.choice.advance(now);
        assert!(due.is_none_or(|due| due > now), "a node must not spin");
        let wanted: Vec<_> = node.choice.links().collect();
        assert!(wanted.iter().filter(|link| link.hold.is_some()).count() <= 2);
        for (_, link) in node.links.extract_if(.., |id, _| wanted.iter().all(|wanted| wanted.id != *id)) {
            link.held.inspect(|id| self.masters[link.master].roster.close(*id));
        }
        let mut packets = Vec::new();
        for wanted in wanted {
            let link = node.links.entry(wanted.id).or_insert_with(|| {
                packets.push((wanted.id, Packet::Dial));
                let (master, stalled) = (wanted.address.parse().expect("a number"), Vec::new());
                Connection {
                    master,
                    hold: None,
                    held: None,
                    is_open: false,
                    is_silent: false,
                    unreachable_since: None,
                    stalled,
                }
            });
            if std::mem::replace(&mut link.hold, wanted.hold) != wanted.hold {
                packets.extend(wanted.hold.map(|hold| (wanted.id, Packet::Hold(hold))));
            }
        }
        let primary = node.choice.watches_link().map(|link| node.links[&link].master);
        if let Some(master) = primary.filter(|_| primary != node.primary) {
            node.moves += 1;
            node.moved_at = now;
            self.masters[master].work(RESUMPTION, now);
        }
        self.outages += u64::from(primary.is_none() && node.primary.is_some());
        node.primary = primary;
        if let Some(due) = due.filter(|due| node.wake_at.is_none_or(|at| *due < at)) {
            node.wake_at = Some(due);
            self.schedule(due, Step::Wake(number));
        }
        for (link, packet) in packets {
            self.schedule(now + LATENCY, Step::Deliver(number, link, packet));
        }
    }

    fn deliver(&mut self, node: usize, id: LinkId, packet: Packet) {
        let Some(at) = self.nodes[node].links.get(&id).map(|link| link.master) else { return };
        let (now, can_reach) = (self.now, self.can_reach(node, at));
        let (link, master) = (self.nodes[node].links.get_mut(&id).expect("found above"), &mut self.masters[at]);
        if !can_reach || !link.stalled.is_empty() {
            self.is_disturbed = true;
            return link.stalled.push(packet);
        }
        if master.power == Power::Off {
            return self.report(node, id, Event::Closed);
        }
        match packet {
            Packet::Dial => {
                self.handshakes += 1;
                let done = master.work(HANDSHAKE, now);
                let reply = Packet::Reply(self.readiness(at), None);
                self.schedule(done + LATENCY, Step::Deliver(node, id, reply));
            }
            Packet::Hold(hold) => {
                let done = master.work(REQUEST, now);
                // The request reaches the roster only when the master gets to it.
                let held = master.roster.open(Some(&node.to_string()), hold.0, Stream { node, link: id, hold }, done);
                std::mem::replace(&mut link.held, held).inspect(|old| master.roster.close(*old));
                let reply = Packet::Reply(Event::Told(master.roster.status().clone()), Some(hold));
                self.schedule(done + LATENCY, Step::Deliver(node, id, reply));
                self.plan_tick(at);
            }
            Packet::Reply(event, hold) if hold.is_none() || hold == link.hold => {
                link.is_open = true;
                self.report(node, id, event);
            }
            Packet::Reply(..) => {}
        }
    }

    fn readiness(&self, master: usize) -> Event {
        let state = if self.masters[master].state() == State::Ready { State::Ready } else { State::Unready };
        Event::Checked(Some(member_of(master)), Status { state, ..Status::default() })
    }

    fn plan_tick(&mut self, at: usize) {
        let master = &mut self.masters[at];
        let due = master.roster.next_tick().map(|due| due.max(self.now));
        if let Some(due) = due.filter(|due| master.tick_at.is_none_or(|planned| *due < planned)) {
            master.tick_at = Some(due);
            self.schedule(due, Step::Tick(at));
        }
    }

    fn tick(&mut self, at: usize) {
        let (now, master) = (self.now, &mut self.masters[at]);
        if master.power != Power::On {
            return;
        }
        master.tick_at = None;
        // A timer is never late here, so the pace must do with the arrivals.
        for (Stream { node, link, hold }, message) in master.roster.tick(now, Duration::ZERO) {
            let master = &mut self.masters[at];
            let event = match message {
                Message::Status => Event::Told(master.roster.status().clone()),
                Message::Call => Event::Called,
                Message::End => Event::Closed,
            };
            assert!(event != Event::Called || master.state() == State::Ready, "only a master that serves calls");
            let done = master.work(WRITE, now);
            self.schedule(done + LATENCY, Step::Deliver(node, link, Packet::Reply(event, Some(hold))));
        }
        self.plan_tick(at);
    }

    fn beat(&mut self, at: usize) {
        let now = self.now;
        self.schedule(now + BEAT, Step::Beat(at));
        if self.masters[at].power != Power::On {
            return;
        }
        for other in (0..MASTERS).filter(|other| *other != at) {
            let (power, state) = (self.masters[other].power, self.masters[other].state());
            let master = &mut self.masters[at];
            master.peers[other].beat();
            match power {
                _ if self.blind.contains(&(at, other)) => {}
                Power::On => master.peers[other].record_response(member_of(other), state, master.is_serving),
                Power::Off => master.peers[other].record_gone(),
                Power::Silent => {}
            }
        }
        let master = &mut self.masters[at];
        master.roster.set_verdicts(master.peers.iter().filter_map(Peer::verdict).collect(), now);
        let nodes = master.roster.counts().0;
        if master.handover.as_mut().is_some_and(|handover| !handover.should_wait(nodes, now)) {
            return self.kill(at);
        }
        self.plan_tick(at);
    }

    fn sweep(&mut self) {
        let now = self.now;
        self.schedule(now + Duration::from_secs(1), Step::Sweep);
        let has_silent = self.masters.iter().any(|master| master.power == Power::Silent);
        let is_disturbed = has_silent || self.nodes.iter().any(|node| node.cut_from.is_some());
        if !std::mem::replace(&mut self.is_disturbed, is_disturbed) && !is_disturbed {
            return;
        }
        for node in 0..self.nodes.len() {
            let links: Vec<_> = self.nodes[node].links.iter().map(|(id, link)| (*id, link.master)).collect();
            for (id, master) in links {
                let (can_reach, readiness) = (self.can_reach(node, master), self.readiness(master));
                let Some(link) = self.nodes[node].links.get_mut(&id) else { continue };
                let silence = now - *link.unreachable_since.get_or_insert(now);
                if can_reach {
                    link.unreachable_since = None;
                    let check = std::mem::take(&mut link.is_silent).then_some(Packet::Reply(readiness, None));
                    for packet in std::mem::take(&mut link.stalled).into_iter().chain(check) {
                        self.deliver(node, id, packet);
                    }
                } else if silence >= if link.is_open { CLOSED_AFTER } else { DIAL_TIMEOUT } {
                    self.report(node, id, Event::Closed);
                } else if silence >= SILENT_AFTER && !std::mem::replace(&mut link.is_silent, true) {
                    self.report(node, id, Event::Silent);
                }
            }
        }
    }
}
