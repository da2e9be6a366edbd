//! What a master concludes from its probes of another master.
//!
//! Silence is counted in beats of this master's own timer, not in seconds. So a master that was stalled itself does not
//! take the others for lost.

use std::time::Duration;

use crate::protocol::{Member, State};

/// The interval of the probes.
pub const BEAT: Duration = Duration::from_millis(500);
/// A peer is lost after this many beats without a good response. That is longer than an election takes.
const MISSED_BEATS_MAX: u32 = 5;
/// A peer is back after this many ready responses in a row. Each change of the verdict is sent to thousands of nodes.
const READY_RESPONSES_MIN: u32 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    #[default]
    Serving,
    Leaving,
    Lost,
}

/// The results of the probes of one address.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    member: Option<Member>,
    verdict: Verdict,
    missed_beats: u32,
    ready_responses: u32,
}

impl Peer {
    /// None until the peer has responded for the first time.
    #[must_use]
    pub fn verdict(&self) -> Option<(Member, Verdict)> {
        self.member.map(|member| (member, self.verdict))
    }

    /// Call it once for each [`BEAT`], before the probe.
    pub fn beat(&mut self) {
        self.missed_beats = self.missed_beats.saturating_add(1);
        if self.missed_beats >= MISSED_BEATS_MAX {
            self.record_gone();
        }
    }

    /// Records a response. `is_serving` says whether this master serves: without a leader, no master is ready.
    pub fn record_response(&mut self, member: Member, state: State, is_serving: bool) {
        self.member = Some(member);
        self.ready_responses = if state == State::Ready { self.ready_responses.saturating_add(1) } else { 0 };
        if state != State::Unready || !is_serving {
            self.missed_beats = 0;
        }
        if state == State::Leaving {
            self.verdict = Verdict::Leaving;
        } else if self.ready_responses >= READY_RESPONSES_MIN {
            self.verdict = Verdict::Serving;
        }
    }

    /// Records that no master of this group listens at the address.
    pub fn record_gone(&mut self) {
        self.verdict = Verdict::Lost;
        self.ready_responses = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each beat, as a letter. The probes: r is ready, u unready, e unready during an election, l
    /// leaving, g gone, and a dot silent.
    fn verdicts(probes: &str) -> String {
        let mut peer = Peer::default();
        let after = |probe| {
            peer.beat();
            match probe {
                'r' => peer.record_response(2, State::Ready, true),
                'u' | 'e' => peer.record_response(2, State::Unready, probe == 'u'),
                'l' => peer.record_response(2, State::Leaving, true),
                'g' => peer.record_gone(),
                _ => {}
            }
            peer.verdict().map_or('?', |(_, verdict)| ['s', 'l', 'X'][verdict as usize])
        };
        probes.chars().map(after).collect()
    }

    #[test]
    fn a_peer_is_lost_after_five_bad_beats_and_back_after_two_good_ones() {
        assert_eq!(verdicts("r.....rr"), "sssssXXs");
        assert_eq!(verdicts("ruuuuururr"), "sssssXXXXs");
        assert_eq!(verdicts("r...r...r"), "sssssssss", "slow is not lost");
        assert_eq!(verdicts("reeeeeeeur"), "ssssssssss");
        assert_eq!(verdicts("rllgurr"), "sllXXXs");
        assert_eq!(verdicts("g.rr"), "??Xs");
    }
}
