use knarr_base::{Rng, SeededRng};
use serde_json::json;

use super::*;
use crate::LINE_BYTES_MAX;

#[test]
fn a_line_is_found_with_its_source_after_the_files_are_gone() {
    let mut node = Node::new();
    let path = node.start("web");
    let owners = vec!["ReplicaSet/web-1".to_owned(), "Deployment/web".to_owned()];
    let labels = [("app", "web")].into_iter().collect();
    let source = Source { owners, labels, image: "web:1".to_owned(), attempt: 2, ..source("web") };
    node.store.track(&path, Format::Container, source, true).unwrap();
    node.write(&path, "stderr F", "hello");
    node.remove(&path);
    node.restart();
    let line = json!({
        "time": rfc3339(node.time), "node": "a", "namespace": "shop", "pod": "web", "uid": "uid-web", "container": "app",
        "attempt": 2, "image": "web:1", "workload": "Deployment/web", "owners": ["ReplicaSet/web-1", "Deployment/web"],
        "labels": {"app": "web"}, "stream": "stderr", "message": "hello",
    });
    assert_eq!(node.records(Query::default()), [line, json!({"end": true})]);
}

#[test]
fn all_bytes_survive() {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, [&b"10%\r50%\r100%"[..], b"", b"  \x1b[1m\0 ", b"\xff\xfe"]);
    let records = node.records(Query::default());
    assert_eq!(messages(&records), ["10%\r50%\r100%", "", "  \x1b[1m\0 ", "\u{fffd}\u{fffd}"]);
    assert_eq!((&records[2]["messageBase64"], &records[3]["messageBase64"]), (&Value::Null, &json!("//4=")));
}

#[test]
fn times_with_a_zone_or_a_short_fraction_are_converted() {
    let node = Node::new();
    let (path, day) = (node.start("web"), rfc3339(node.time)[..10].to_owned());
    for time in ["12:00:00.5+02:00", "12:00:00Z", "12:00:00.000000001-00:30"] {
        append(&path, format!("{day}T{time} stdout F x\n"));
    }
    let records = node.records(Query::default());
    let times: Vec<_> = records.iter().filter_map(|record| Some(&record["time"].as_str()?[11..])).collect();
    assert_eq!(times, ["10:00:00.500000000Z", "12:00:00.000000000Z", "12:30:00.000000001Z"]);
}

#[test]
fn the_last_line_needs_no_newline_once_the_container_has_exited() {
    let mut node = Node::new();
    let path = node.start("web");
    node.write(&path, "stdout P", "done");
    assert_eq!(node.messages(), [""; 0]);
    node.store.track(&path, Format::Container, source("web"), false).unwrap();
    assert_eq!(node.messages(), ["done"]);
    node.restart();
    node.remove(&path);
    assert_eq!(node.messages(), ["done"]);
}

#[test]
fn a_huge_line_is_cut_and_costs_no_other_line() {
    for record_bytes in [16 << 10, 5 << 20] {
        let mut node = Node::new();
        let path = node.start("web");
        node.print(&path, ["before"]);
        for part in 0..(10 << 20) / record_bytes {
            node.write(&path, "stdout P", "€".repeat(record_bytes / 3));
            if part % 100 == 0 {
                node.collect();
                node.restart();
            }
        }
        node.print(&path, ["its end", "after"]);
        let records = node.records(Query::default());
        assert!(messages(&records) == ["before", &"€".repeat(LINE_BYTES_MAX / 3), "after"]);
        assert_eq!((&records[1]["truncated"], &records[2]["truncated"]), (&json!(true), &Value::Null));
        assert_eq!(node.store.stats().dropped[&crate::Reason::Truncated], 1);
    }
}

#[test]
fn an_unreadable_record_is_counted() {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, ["one"]);
    append(&path, "\0\0\0\0\n{\"log\n");
    node.print(&path, ["two"]);
    assert_eq!(node.messages(), ["one", "two"]);
    assert_eq!(node.notices(), ["2 lines of shop/web/app were lost in a damaged file"]);
}

#[test]
fn a_renamed_file_is_read_until_the_runtime_has_left_it() {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, ["one"]);
    let rotated = rotate(&path, 1);
    node.print(&path, ["three"]);
    let old = File::open(&rotated).unwrap();
    old.set_modified(SystemTime::now() + Duration::from_secs(30)).unwrap();
    assert_eq!(node.messages(), ["one"]);
    node.print(&rotated, ["two"]);
    old.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
    assert_eq!(node.messages(), ["one", "two", "three"]);
}

#[test]
fn a_flush_leaves_a_renamed_file_at_once() {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, ["one"]);
    let rotated = rotate(&path, 1);
    File::open(&rotated).unwrap().set_modified(SystemTime::now()).unwrap();
    node.print(&path, ["two"]);
    node.store.flush(&path).unwrap();
    fs::remove_file(rotated).unwrap();
    assert_eq!((node.messages().join(" "), node.notices()), ("one two".to_owned(), vec![]));
}

#[test]
fn files_that_were_removed_unread_are_reported() {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, ["one"]);
    node.collect();
    node.print(&path, ["lost"]);
    fs::remove_file(rotate(&path, 1)).unwrap();
    node.print(&path, ["three"]);
    assert_eq!(node.messages(), ["one", "three"]);
    assert_eq!(node.notices(), ["some lines of shop/web/app were rotated away before knarr could collect them"]);
}

#[test]
fn an_own_log_is_followed_across_copy_and_truncate() {
    let mut node = Node::new();
    let path = node.root.join("agent.log");
    let source = Source { component: "agent".to_owned(), ..Source::default() };
    node.store.track(&path, Format::Plain, source, true).unwrap();
    let first = format!("{} ERROR failed", rfc3339(node.time));
    append(&path, format!("{first}\n  Traceback\n"));
    node.collect();
    append(&path, "unread\n");
    fs::copy(&path, node.root.join("agent.log.1")).unwrap();
    File::create(&path).unwrap();
    append(&path, "new\n");
    node.restart();
    let records = node.records(Query { system: true, ..Query::default() });
    assert_eq!(messages(&records), [&first, "  Traceback", "unread", "new"]);
    assert_eq!((&records[1]["time"], &records[1]["component"]), (&json!(rfc3339(node.time)), &json!("agent")));
    assert_eq!(node.messages(), [""; 0]);
}

/// Two streams write partial lines. In between, files rotate, and the store crashes in the middle of a block.
#[test]
fn no_line_is_lost_or_stored_twice_across_rotations_and_crashes() {
    for seed in 0..60 {
        let (mut node, mut rng, is_docker) = (Node::new(), SeededRng::new(seed), seed % 2 == 1);
        let path = node.start("web");
        let file = if is_docker { path.with_file_name("id-json.log") } else { path.clone() };
        if is_docker {
            std::os::unix::fs::symlink(&file, &path).unwrap();
        }
        let (mut open_lines, mut expected, mut rotations) = ([String::new(), String::new()], Vec::new(), 0);
        // Some seeds pad the text to 200 columns, so that Docker's records all begin with the same bytes.
        let (mut began, width) = ([0; 2], if seed % 4 == 3 { 200 } else { 0 });
        for step in 0..300 {
            let index = rng.below(2) as usize;
            // A line may be in two files, but not in three.
            let can_rotate = file.exists() && (0..2).all(|at| open_lines[at].is_empty() || began[at] == rotations);
            match rng.below(20) {
                0 | 1 if can_rotate && is_docker => {
                    for number in (1..=rotations).rev() {
                        let name = |number: u32| file.with_added_extension(number.to_string());
                        fs::rename(name(number), name(number + 1)).unwrap();
                    }
                    fs::rename(&file, file.with_added_extension("1")).unwrap();
                    rotations += 1;
                }
                0 | 1 if can_rotate => {
                    rotations += 1;
                    rotate(&file, rotations);
                }
                2..=5 => drop(node.store.collect_turn(&path, ReadMode::Repeatable)),
                6 => node.restart(),
                7 => {
                    let segment = node.segments().pop().unwrap();
                    let before = segment.metadata().unwrap().len();
                    node.collect();
                    let written = segment.metadata().unwrap().len() - before;
                    File::options()
                        .write(true)
                        .open(segment)
                        .unwrap()
                        .set_len(before + rng.below(written + 1))
                        .unwrap();
                    node.restart();
                }
                _ => {
                    let (stream, text, is_partial) =
                        (["stdout", "stderr"][index], format!("{step:>width$};"), rng.below(3) == 0);
                    if is_docker {
                        node.time += 1001;
                        let log = if is_partial { text.clone() } else { format!("{text}\n") };
                        append(
                            &file,
                            format!("{}\n", json!({"log": log, "stream": stream, "time": rfc3339(node.time)})),
                        );
                    } else {
                        node.write(&file, &format!("{stream} {}", if is_partial { 'P' } else { 'F' }), &text);
                    }
                    if open_lines[index].is_empty() {
                        began[index] = rotations;
                    }
                    open_lines[index] += &text;
                    if !is_partial {
                        expected.push(std::mem::take(&mut open_lines[index]));
                    }
                }
            }
        }
        expected.extend(open_lines.into_iter().filter(|line| !line.is_empty()));
        node.remove(&path);
        assert_eq!((node.messages(), node.notices()), (expected, vec![]), "seed {seed}");
    }
}

#[test]
fn small_blocks_are_merged_without_disturbing_a_follower() {
    let mut node = Node::new();
    let path = node.start("web");
    let (mut follower, mut followed) = (node.search(Query::default(), None, None, true), Vec::new());
    for (index, line) in numbered(0..1000).iter().enumerate() {
        node.print(&path, [line]);
        node.collect();
        if index % 7 == 0 {
            followed.extend(read(&mut follower));
        }
    }
    node.remove(&path);
    followed.extend(read(&mut follower));
    assert_eq!((messages(&followed), notices(&followed)), (numbered(0..1000), vec![]));
    assert_eq!(node.messages(), numbered(0..1000));
    assert_eq!(node.store.stats().disk_bytes, 4096);
}

#[test]
fn lines_wait_in_their_file_while_the_store_cannot_be_written() {
    let mut node = Node::new();
    let path = node.start("web");
    let (segment, aside) = (node.segments().remove(0), node.root.join("aside"));
    let block = || {
        fs::rename(&segment, &aside).unwrap();
        std::os::unix::fs::symlink("/dev/full", &segment).unwrap();
    };
    block();
    node.print(&path, ["one", "two"]);
    assert!(node.store.collect_turn(&path, ReadMode::Repeatable).unwrap_err().to_string().contains("No space left"));
    fs::rename(&aside, &segment).unwrap();
    assert_eq!(node.messages(), ["one", "two"]);

    block();
    node.print(&path, ["lost"]);
    assert!(node.store.flush(&path).is_err());
    fs::rename(&aside, &segment).unwrap();
    node.print(&path, ["four"]);
    assert_eq!(node.messages(), ["one", "two", "four"]);
    assert_eq!(node.notices(), ["1 line of shop/web/app was lost because the log store could not be written"]);
}

#[test]
fn a_store_is_open_in_one_place_only() {
    let node = Node::new();
    assert!(Store::open(options(&node.root)).err().unwrap().to_string().ends_with("is in use"));
}
