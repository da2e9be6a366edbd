//! Tests watchers whose start revision is older than the ring buffer, so that they must read the store's history.

use super::*;

#[test]
fn watchers_from_before_the_ring_share_what_the_first_has_read() {
    let world = World::new(600);
    let revisions: Vec<_> = (0..100).map(|n| world.put(&format!("core/pods/ns0/p{n}"), object(0, 0))).collect();
    let read = |from: u64| {
        let mut watcher = world.watch(&all(), from, None);
        std::iter::from_fn(|| next(&mut watcher)).collect::<Vec<_>>()
    };
    let first = read(revisions[9]);
    assert_eq!(first.len(), 90);
    for skipped in 0..50 {
        assert_eq!(read(revisions[9 + skipped]), first[skipped..]);
    }
    assert_eq!(world.made.load(Ordering::Relaxed), 90);
    assert_eq!(read(revisions[0])[9..], first, "an earlier revision needs more");
}

#[test]
fn beyond_history_the_stream_ends_with_410() {
    let world = World::new(600);
    for n in 0..20 {
        world.put(&format!("core/pods/ns0/p{n}"), object(0, 0));
    }
    let now = world.store.revision(KeySpace::Cluster);
    world.store.compact_now(KeySpace::Cluster, now).expect("compacted");
    let mut watcher = world.watch(&all(), 2, None);
    let mut cx = Context::from_waker(Waker::noop());
    let Poll::Ready(Some(WatchItem::End(frame))) = watcher.poll_next(&mut cx) else { panic!("no end") };
    assert!(String::from_utf8_lossy(&frame).starts_with("Expired  2 "));
    assert!(matches!(watcher.poll_next(&mut cx), Poll::Ready(None)));
}

#[test]
fn a_slow_watcher_keeps_no_records_of_the_history() {
    let world = World::new(600);
    for n in 0..20 {
        world.put(&format!("core/pods/ns0/p{n}"), object(0, 0));
    }
    let first = world.store.get(KeySpace::Cluster, b"core/pods/ns0/p0", None).expect("read").expect("stored");
    let mut watcher = world.watch(&Selects { node: Some(0), ..all() }, 1, None);
    assert_eq!(Arc::strong_count(&first), 2, "the store and this test");
    assert_eq!(std::iter::from_fn(|| next(&mut watcher)).count(), 20);
}

#[test]
fn nodes_resume_from_far_behind_and_share_one_pass_over_the_history() {
    let world = World::new(600);
    let from = world.store.revision(KeySpace::Cluster).0;
    let own = [0, 1].map(|node| world.put(&format!("core/pods/ns0/p{node}"), object(1, node)));
    let other = object(1, 2);
    for number in 0..32_000 {
        world.put(&format!("core/pods/ns1/p{number}"), other.clone());
    }
    let restarted = World::over(Arc::clone(&world.store), Arc::clone(&world.clock), 1 << 20);
    for world in [&world, &restarted] {
        let watch = |node, from| world.watch(&Selects { node: Some(node), ..all() }, from, None);
        // One watch cannot index such a long history, so the first watch expires. Later watches succeed only because
        // they continue indexing where the first watch stopped.
        let first = watch(0, from).poll_next(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(first, Poll::Ready(Some(WatchItem::End(frame))) if frame.starts_with(b"Expired")));
        for (node, revision) in (0..).zip(own) {
            let mut watcher = watch(node, from);
            assert_eq!(next(&mut watcher), Some(format!("Added core/pods/ns0/p{node} {revision} c1,n{node}")));
            assert_eq!(next(&mut watcher), None);
        }
    }
    assert!(next(&mut world.watch(&all(), from, None)).is_some_and(|frame| frame.starts_with("Added")));
    // The index survives a compaction, but a watch from a compacted revision must still end.
    world.store.machine().compact(KeySpace::Cluster, Revision(from + 31_000));
    let late = world.put("core/pods/ns0/p0", object(2, 0));
    world.put("core/pods/ns0/p2", other);
    let watch = |from| world.watch(&Selects { node: Some(0), ..all() }, from, None);
    assert_eq!(next(&mut watch(from + 31_000)), Some(format!("Modified core/pods/ns0/p0 {late} c2,n0")));
    let expired = watch(from + 30_999).poll_next(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(expired, Poll::Ready(Some(WatchItem::End(_)))));
}

#[test]
fn a_long_history_arrives_whole_whatever_the_ring_holds() {
    let first = World::new(600);
    let revisions: Vec<_> = (0..3000).map(|n| first.put(&format!("core/pods/ns0/p{n}"), object(0, 0))).collect();
    let expected = |(n, revision)| format!("Added core/pods/ns0/p{n} {revision} c0,n0");
    let expected: Vec<_> = revisions.iter().enumerate().map(expected).collect();
    for ring_bytes_max in [600, 500_000, 1 << 30] {
        let restarted = World::over(Arc::clone(&first.store), Arc::clone(&first.clock), ring_bytes_max);
        let mut watcher = restarted.watch(&all(), revisions[0], None);
        assert_eq!(std::iter::from_fn(|| next(&mut watcher)).collect::<Vec<_>>(), expected[1..]);
    }
}

#[test]
fn a_cached_replay_holds_only_its_newest_records() {
    let world = World::new(600);
    let large = stored::from_value("v1", &value!({"data": ("x".repeat(1 << 20).as_str())}), &[]);
    let keys: Vec<_> = (0..20).map(|n| format!("core/pods/ns0/p{n}")).collect();
    let revisions: Vec<_> = keys.iter().map(|key| world.put(key, large.clone())).collect();
    let mut watcher = world.watch(&all(), revisions[0] - 1, None);
    assert_eq!(std::iter::from_fn(|| next(&mut watcher)).count(), 20);
    let is_held = |key: &&String| {
        let record = world.store.get(KeySpace::Cluster, key.as_bytes(), None).expect("read").expect("stored");
        Arc::strong_count(&record) > 2
    };
    assert!(keys.iter().filter(is_held).eq(&keys[13..]), "16 MiB, at 2 MiB for a record and its frame");
}
