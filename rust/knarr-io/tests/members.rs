//! Goal: members elect a leader, replicate writes, survive the loss of the leader, and accept new and returning
//! members. Method: real sockets and directories.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use knarr_base::MemberId;
use knarr_io::{LocalStore, MembershipError, Options, members};
use knarr_raft::{Checkpoint, Hello, Identity, Refusal};
use knarr_store::{Compare, KeySpace, Standing, Store, StoreError, put};
use prost::Message;

/// A group of members, each with its own directory. The directories are deleted when the test ends.
struct Group {
    dir: PathBuf,
    addresses: Vec<SocketAddr>,
    stores: Vec<Option<Arc<LocalStore>>>,
    /// The address overrides that members get at startup, by member name.
    moved: BTreeMap<String, String>,
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

impl Group {
    async fn of(size: usize, test: &str) -> Self {
        let dir = std::env::temp_dir().join(format!("knarr-members-{test}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&dir);
        let mut group = Self { dir, addresses: Vec::new(), stores: Vec::new(), moved: BTreeMap::new() };
        for _ in 0..size {
            group.join().await;
        }
        group.settled().await;
        group
    }

    fn options(&self, at: usize, invitation: Option<Identity>) -> Options {
        let member = members::Options {
            name: format!("m{at}"),
            address: self.addresses[at],
            tls: None,
            invitation,
            addresses: self.moved.clone(),
        };
        Options {
            segment_bytes: 256 << 10,
            snapshot_log_bytes_min: 512 << 10,
            maintenance: Duration::from_millis(50),
            member: Some(member),
            ..Options::default()
        }
    }

    async fn join(&mut self) {
        let at = self.stores.len();
        self.addresses.push(free_address());
        let invitation = match self.any() {
            Some(member) => Some(member.add_member(&format!("m{at}"), &self.addresses[at].to_string()).await.unwrap()),
            None => None,
        };
        self.stores.push(None);
        self.open(at, invitation);
    }

    fn open(&mut self, at: usize, invitation: Option<Identity>) {
        let options = self.options(at, invitation);
        self.stores[at] = Some(LocalStore::open(self.dir.join(at.to_string()), options).unwrap());
    }

    fn any(&self) -> Option<&Arc<LocalStore>> {
        self.stores.iter().flatten().next()
    }

    fn up(&self) -> Vec<&Arc<LocalStore>> {
        self.stores.iter().flatten().collect()
    }

    /// Waits until all running members are voters and know the leader.
    async fn settled(&self) {
        until("all members vote", || {
            self.up().iter().all(|store| {
                let (membership, _) = store.members();
                membership.voter_ids().len() == membership.members.len() && store.standing().serves
            })
        })
        .await;
    }

    fn leader(&self) -> Option<usize> {
        self.stores.iter().position(|store| store.as_ref().is_some_and(|store| store.standing().leads))
    }

    async fn equal(&self) {
        until("all members are equal", || {
            let digests: Vec<u64> = self.up().iter().map(|store| store.digest()).collect();
            digests.iter().all(|digest| *digest == digests[0])
        })
        .await;
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.stores.clear();
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

async fn until(what: &str, done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(begun.elapsed() < Duration::from_secs(120), "not within 120 s: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

const SPACE: KeySpace = KeySpace::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn every_member_writes_and_reads_what_any_other_wrote() {
    let group = Group::of(3, "write").await;
    for round in 0..60 {
        let (one, other) = (&group.up()[round % 3], &group.up()[(round + 1) % 3]);
        let value = format!("{round}");
        one.txn(put(SPACE, "a", value.clone())).await.unwrap();
        other.barrier().await.unwrap();
        assert_eq!(&other.get(SPACE, b"a", None).unwrap().unwrap().value[..], value.as_bytes());
    }
    group.equal().await;
    let standing = group.up()[0].standing();
    assert!(!standing.alone && standing.serves);
    // Every member refuses a write that carries an earlier leader's term.
    let mut late = put(SPACE, "a", "late");
    late.compare.push(Compare::Term { term: knarr_base::Term(standing.term.0 - 1) });
    assert_eq!(group.up()[1].txn(late).await, Err(StoreError::Superseded { term: standing.term }));
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_go_on_when_the_leader_ends_and_it_comes_back() {
    let mut group = Group::of(3, "leader").await;
    for round in 0..3 {
        let leader = group.leader().unwrap();
        let before = group.any().unwrap().revision(SPACE);
        group.stores[leader].take().unwrap().close();
        let other = group.any().unwrap().clone();
        other.txn(put(SPACE, "a", format!("{round}"))).await.unwrap();
        assert!(other.revision(SPACE) > before);
        group.open(leader, None);
        group.settled().await;
        group.equal().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_joins_answers_a_leader_that_was_no_founder() {
    let mut group = Group::of(3, "founders").await;
    group.stores[0].take().unwrap().close();
    until("another leads", || group.leader().is_some()).await;
    group.open(0, None);
    group.settled().await;
    assert_ne!(group.leader(), Some(0));
    group.join().await;
    group.settled().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_was_away_for_long_and_who_is_new_gets_a_snapshot() {
    let mut group = Group::of(3, "snapshot").await;
    let leader = group.leader().unwrap();
    let away = (leader + 1) % 3;
    group.stores[away].take().unwrap().close();
    let writer = group.stores[leader].as_ref().unwrap().clone();
    // Write more than the log keeps in memory.
    for round in 0..40u32 {
        let writes = (0..16u32).map(|key| writer.txn(put(SPACE, format!("k{key}"), vec![round as u8; 40_000])));
        for write in writes.collect::<Vec<_>>() {
            write.await.unwrap();
        }
    }
    group.open(away, None);
    group.equal().await;
    group.join().await;
    group.settled().await;
    group.equal().await;
    assert_eq!(group.any().unwrap().members().0.members.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_large_store_returns_without_a_snapshot_and_serves_once_it_has_caught_up() {
    let mut group = Group::of(3, "absent").await;
    let leader = group.leader().unwrap();
    let (writer, away) = (group.stores[leader].clone().unwrap(), (leader + 1) % 3);
    let write = async |key: u64| {
        let noise = (0..12_500).flat_map(|at| knarr_base::rng::mix(key << 32 | at).to_le_bytes());
        writer.txn(put(SPACE, format!("k{key}"), noise.collect::<Vec<u8>>())).await.unwrap().revision
    };
    let has_large_snapshot = |dir: PathBuf| {
        let snapshots =
            std::fs::read_dir(dir).unwrap().flatten().filter(|it| it.path().extension() == Some("snap".as_ref()));
        snapshots.filter_map(|it| it.metadata().ok()).any(|it| it.len() > 6 << 20)
    };
    for key in (0..80).cycle().take_while(|_| !has_large_snapshot(group.dir.join(leader.to_string()))) {
        write(key).await;
    }
    group.equal().await;
    group.stores[away].take().unwrap().close();
    until("it counts as gone", || writer.members().1.iter().any(|member| !member.is_active)).await;
    let mut last = writer.revision(SPACE);
    for key in (0..80).cycle().take(200) {
        last = write(key).await; // 20 MB in total: more than the minimum that the log always keeps
    }
    group.open(away, None);
    let back = group.stores[away].clone().unwrap();
    while !back.standing().serves {
        back.standing_after(Standing { serves: false, ..back.standing() }).await;
    }
    assert_eq!(back.revision(SPACE), last);
    // Check that the member caught up from log entries. Receiving a snapshot would have left its log empty.
    until("the entries are in its log", || back.stats().log_bytes > 16 << 20 || back.stats().snapshots > 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_removed_for_ever_and_without_a_majority_nothing_is_served() {
    let mut group = Group::of(3, "remove").await;
    let leader = group.leader().unwrap();
    let id = group.stores[leader].as_ref().unwrap().standing().member;
    let other = group.stores[(leader + 1) % 3].as_ref().unwrap().clone();
    assert_eq!(other.remove_member(MemberId(9)).await, Err(MembershipError::Unknown { id: MemberId(9) }));
    let taken = other.add_member("m0", "127.0.0.1:1").await;
    assert!(matches!(taken, Err(MembershipError::NameInUse { .. })), "{taken:?}");
    other.remove_member(id).await.unwrap();
    let removed = group.stores[leader].as_ref().unwrap().clone();
    until("it knows that it is removed", || removed.was_removed()).await;
    other.txn(put(SPACE, "a", "1")).await.unwrap();
    group.stores[leader].take().unwrap().close();
    // Two members are left; one alone is not a majority.
    group.stores[(leader + 2) % 3].take().unwrap().close();
    until("it knows that nobody leads", || !other.standing().serves).await;
    // The closed member may have handed over leadership to the remaining member, which steps down after a second. A
    // write during that second may still enter the log, so its outcome is unknown.
    let unlucky = other.txn(put(SPACE, "a", "2")).await;
    assert!(matches!(unlucky, Err(StoreError::NoLeader | StoreError::OutcomeUnknown)), "{unlucky:?}");
    assert_eq!(other.txn(put(SPACE, "a", "2")).await, Err(StoreError::NoLeader));
    assert_eq!(other.barrier().await, Err(StoreError::NoLeader));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_snapshot_and_a_lone_survivor_begin_anew() {
    let mut group = Group::of(3, "anew").await;
    let writer = group.any().unwrap().clone();
    for key in 0..100 {
        writer.txn(put(SPACE, format!("k{key}"), "v")).await.unwrap();
    }
    let (saved, anew) = (group.dir.join("saved"), group.dir.join("anew"));
    let (save, path) = (writer.clone(), saved.clone());
    tokio::task::spawn_blocking(move || save.save(&path)).await.unwrap().unwrap();
    let keys = |store: &LocalStore| store.count(SPACE, b"", b"", None).unwrap();
    let address = free_address().to_string();
    LocalStore::restore(&anew, &saved, "new", &address, 0).unwrap();
    assert!(LocalStore::restore(&anew, &saved, "new", &address, 0).is_err(), "there is a store already");
    let store = LocalStore::open(&anew, Options::default()).unwrap();
    assert_eq!((keys(&store), store.members().0.members.len()), (100, 1));
    store.txn(put(SPACE, "a", "1")).await.unwrap();
    drop(store);
    // Two of three members are lost for good.
    group.equal().await;
    drop(writer);
    for store in &mut group.stores {
        store.take().unwrap().close();
    }
    let survivor = group.dir.join("2");
    LocalStore::recover(&survivor, "m2", &address).unwrap();
    let store = LocalStore::open(&survivor, Options::default()).unwrap();
    assert!(store.standing().alone);
    store.txn(put(SPACE, "a", "1")).await.unwrap();
    assert_eq!((keys(&store), store.digest()), (101, store.recompute_digest()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_older_than_the_last_release_is_refused() {
    let group = Group::of(2, "old").await;
    let cluster = group.any().unwrap().members().0.cluster;
    let level = knarr_store::OLDEST_PEER_LEVEL - 1;
    let hello = Hello { cluster, from: 3, to: 1, level, address: free_address().to_string() }.encode_to_vec();
    let mut stream = TcpStream::connect(group.addresses[0]).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(&[&(hello.len() as u32 + 1).to_le_bytes()[..], &[1], &hello].concat()).unwrap();
    let mut frame = Vec::new();
    stream.read_to_end(&mut frame).unwrap();
    assert_eq!(Refusal::decode(&frame[5..]).unwrap(), Refusal::OLD_RELEASE);
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_upgraded_one_by_one_and_go_back_until_the_upgrade_is_finished() {
    let mut group = Group::of(3, "level").await;
    let level = knarr_replica::LEVEL;
    let open = |group: &mut Group, at: usize, level: u32| {
        if let Some(store) = group.stores[at].take() {
            store.close();
        }
        let opened = LocalStore::open(group.dir.join(at.to_string()), Options { level, ..group.options(at, None) });
        opened.map(|store| group.stores[at] = Some(store))
    };
    // Two of three members run a newer release. They still write only what the third member understands, so they can be
    // downgraded.
    open(&mut group, 0, level + 1).unwrap();
    open(&mut group, 1, level + 1).unwrap();
    group.settled().await;
    group.any().unwrap().txn(put(SPACE, "a", "1")).await.unwrap();
    open(&mut group, 1, level).unwrap();
    group.settled().await;
    // All members are newer, but can still be downgraded. A member that is down may be in the middle of a downgrade, so
    // the upgrade must not finish.
    open(&mut group, 1, level + 1).unwrap();
    open(&mut group, 2, level + 1).unwrap();
    let supported = |store: &LocalStore| knarr_replica::supported_level(&store.members().1);
    until("all are known to be newer", || group.up().iter().all(|store| supported(store) == Some(level + 1))).await;
    group.settled().await;
    group.any().unwrap().txn(put(SPACE, "b", "1")).await.unwrap();
    group.stores[2].take().unwrap().close();
    until("one is known to be down", || group.up().iter().all(|store| supported(store).is_none())).await;
    group.any().unwrap().finish_upgrade().await.unwrap();
    open(&mut group, 2, level).unwrap();
    group.settled().await;
    assert!(group.up().iter().all(|store| store.level() == level));
    // Any member can finish the upgrade. Then a downgrade is no longer possible.
    open(&mut group, 2, level + 1).unwrap();
    until("all are known to be newer", || group.up().iter().all(|store| supported(store) == Some(level + 1))).await;
    group.settled().await;
    group.up().iter().find(|store| !store.standing().leads).unwrap().finish_upgrade().await.unwrap();
    until("the level has risen", || group.up().iter().all(|store| store.level() == level + 1)).await;
    let refused = open(&mut group, 2, level).err().map_or_default(|error| error.to_string());
    assert!(refused.contains("start the newer version again"), "{refused}");
    open(&mut group, 2, level + 1).unwrap();
    group.settled().await;
    assert_eq!(&group.stores[2].as_ref().unwrap().get(SPACE, b"a", None).unwrap().unwrap().value[..], b"1");
}

impl Group {
    /// Waits until all running members have committed the present addresses.
    async fn addresses_committed(&self) {
        let expected: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        until("the addresses are committed", || {
            let listed = |store: &LocalStore| store.members().0.members.into_iter().map(|member| member.address);
            self.up().iter().all(|store| store.standing().serves && listed(store).eq(expected.iter().cloned()))
        })
        .await;
    }

    fn copy(&self, from: &str, to: &str) {
        let _ = std::fs::remove_dir_all(self.dir.join(to));
        std::fs::create_dir(self.dir.join(to)).unwrap();
        for file in std::fs::read_dir(self.dir.join(from)).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), self.dir.join(to).join(file.file_name())).unwrap();
        }
    }

    fn follower(&self) -> usize {
        (self.leader().unwrap() + 1) % self.stores.len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_new_address_tells_the_others() {
    let mut group = Group::of(3, "moved").await;
    for at in 0..3 {
        group.stores[at] = None;
        group.addresses[at] = free_address();
        group.open(at, None);
        group.addresses_committed().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_move_at_once_if_they_are_told_where_one_is() {
    let mut group = Group::of(3, "all-moved").await;
    group.any().unwrap().txn(put(SPACE, "a", "before")).await.unwrap();
    group.stores.fill(None);
    group.addresses.fill_with(free_address);
    // The address given for m2 is wrong. It is never committed, and m2 corrects it by connecting to the others.
    group.moved = [("m0".into(), group.addresses[0].to_string()), ("m2".into(), free_address().to_string())].into();
    (0..3).for_each(|at| group.open(at, None));
    group.addresses_committed().await;
    assert!(group.up().iter().all(|store| store.get(SPACE, b"a", None).unwrap().is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_rolled_back_stops_serving() {
    let mut group = Group::of(3, "rolled-back").await;
    let at = group.follower();
    group.stores[at] = None;
    group.copy(&at.to_string(), "earlier");
    group.open(at, None);
    for value in ["1", "2"] {
        group.stores[at].as_ref().unwrap().txn(put(SPACE, "a", value)).await.unwrap();
    }
    group.stores[at] = None;
    group.copy("earlier", &at.to_string());
    group.open(at, None);
    let store = group.stores[at].as_ref().unwrap();
    until("the loss is noticed", || store.lost_entry().is_some()).await;
    assert!(!store.standing().serves && store.lost_entry() > Some(store.applied()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_was_rolled_back_to_when_it_was_alone_stops_serving() {
    let mut group = Group::of(1, "alone-again").await;
    group.stores[0] = None;
    group.copy("0", "earlier");
    group.open(0, None);
    group.join().await;
    group.join().await;
    group.settled().await;
    group.stores[0] = None;
    until("another member leads", || group.leader().is_some()).await;
    group.copy("earlier", "0");
    group.open(0, None);
    let store = group.stores[0].as_ref().unwrap();
    until("the loss is noticed", || store.lost_entry().is_some() && !store.standing().serves).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_lacks_its_checkpoint_is_refused() {
    let mut group = Group::of(1, "checkpoint").await;
    group.stores[0] = None;
    group.copy("0", "earlier");
    group.open(0, None);
    let store = group.stores[0].take().unwrap();
    store.txn(put(SPACE, "a", "1")).await.unwrap();
    let known = Checkpoint { cluster: store.members().0.cluster, member: MemberId(1), applied: store.applied() };
    drop(store);
    let error = |dir: &str, checkpoint| {
        let options = Options { checkpoint: Some(checkpoint), ..group.options(0, None) };
        LocalStore::open(group.dir.join(dir), options).err().map_or_default(|error| error.to_string())
    };
    assert_eq!(error("0", known), "");
    assert!(error("earlier", known).contains("lost or rolled back"));
    assert!(error("new", known).contains("`member` is missing"));
    assert!(error("0", Checkpoint { cluster: known.cluster ^ 1, ..known }).contains("another member or group"));
    std::fs::remove_file(group.dir.join("0/log-00000001.seg")).unwrap();
    for _ in 0..2 {
        assert!(error("0", known).contains("log-*.seg are missing"), "and the attempt begins no new log");
    }
}
