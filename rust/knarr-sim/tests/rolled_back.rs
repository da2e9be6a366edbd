//! A member whose files were rolled back must stop, whichever message of the leader reaches it first.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use knarr_base::{File, MemberId, Net, SeededRng, limits};
use knarr_raft::{Group, Identity, Member, Membership, Options};
use knarr_sim::SimDisk;

#[derive(Default)]
struct Messages(Vec<(MemberId, Vec<u8>)>);

impl Net for Messages {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.0.push((to, message));
    }

    fn send_file(&mut self, _to: MemberId, _message: Vec<u8>, _file: Box<dyn File>) {
        panic!("no member has a snapshot");
    }
}

/// One of three founders, before its first entry.
fn new_member(id: u64) -> Group {
    let member = |id: u64| Member { id: MemberId(id), name: id.to_string(), address: String::new(), voter: true };
    let founders = Membership { cluster: 1, members: (1..=3).map(member).collect(), last: MemberId(3) };
    let options = Options { identity: Identity { id: MemberId(id), founders }, ..Options::single_member() };
    let disk = Arc::new(SimDisk::new(SeededRng::new(id)));
    Group::open(disk, options, Box::new(SeededRng::new(id))).unwrap().group
}

fn deliver_all(members: &mut [Group]) {
    loop {
        let mut messages = Messages::default();
        for member in members.iter_mut() {
            member.process_ready(&mut messages).unwrap();
        }
        if messages.0.is_empty() {
            return;
        }
        for (to, message) in messages.0 {
            let receiver = members.iter_mut().find(|member| member.identity().id == to).unwrap();
            receiver.step(message.into()).unwrap();
        }
    }
}

#[test]
fn a_member_that_was_rolled_back_stops_even_if_an_entry_arrives_before_a_heartbeat() {
    let mut members = [1, 2, 3].map(new_member);
    members[0].campaign();
    deliver_all(&mut members);
    assert!(members[0].propose(b"confirmed".to_vec()));
    deliver_all(&mut members);

    members[2] = new_member(3);
    members[0].report_unreachable(MemberId(3));
    assert!(members[0].propose(b"later".to_vec()));
    deliver_all(&mut members);
    for _ in 0..limits::HEARTBEAT_TICKS {
        members[0].tick();
    }
    deliver_all(&mut members);

    assert!(members[2].lost_entry().is_some());
    assert_eq!(members[1].applied(), members[0].last_index());
}
