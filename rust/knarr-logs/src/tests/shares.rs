//! One namespace cannot take the store's memory, disk or time from the others.

use std::time::Instant;

use serde_json::json;

use super::*;
use crate::backlog::Backlog;
use crate::export::{Encoding, Export, VictoriaLogsQuery};
use crate::line::Span;
use crate::losses::Losses;
use crate::segment::{LoadResult, Segment, SegmentId};
use crate::{Labels, Progress, Reason};

fn noisy(number: usize) -> Source {
    Source { namespace: "noisy".to_owned(), ..source(&format!("noisy-{number}")) }
}

fn in_shop() -> Query {
    Query { namespace: "shop".to_owned(), ..Query::default() }
}

fn selecting(selector: &str) -> Query {
    Query { label_selector: selector.to_owned(), ..Query::default() }
}

/// 2,000 labels of 64 bytes in JSON.
fn large_labels(value: usize) -> Labels {
    (0..2000).map(|number| (format!("{number:057}"), value.to_string())).collect()
}

fn details_in_memory(node: &Node) -> usize {
    let catalog = node.store.catalog.lock();
    let lost = catalog.losses.recent.iter().flat_map(|loss| &loss.source);
    let sources = catalog.segments().map(|segment| &segment.source).chain(lost);
    sources.map(|source| source.labels.len() + source.owners.len() + source.image.len()).sum()
}

#[test]
fn large_labels_and_owners_are_cut_and_stay_on_disk() {
    let mut node = Node::new();
    for change in 0..3 {
        let owners = vec!["é".repeat(9000), format!("Job/{change}")];
        let path =
            node.track(Source { labels: large_labels(change), owners, image: "i".repeat(9000), ..source("web") });
        for _ in 0..2 {
            node.print(&path, [change.to_string()]);
            node.collect();
        }
    }
    for _ in 0..2 {
        assert_eq!((details_in_memory(&node), node.segments().len()), (0, 3));
        let records = read(&mut node.search(selecting(&format!("{:057}=1", 7)), Some(1), None, false));
        assert_eq!(messages(&records), ["1"]);
        assert_eq!(records[0]["labels"].as_object().unwrap().len(), 1024);
        assert_eq!(records[0]["owners"], json!(["é".repeat(512), "Job/1"]));
        assert_eq!((&records[0]["node"], &records[0]["image"]), (&json!("a"), &json!("i".repeat(1024))));
        assert_eq!(messages(&node.records(Query { workload: "Job/2".to_owned(), ..in_shop() })), ["2", "2"]);
        node.restart();
    }
    node.store.set_max_bytes(0).unwrap();
    assert_eq!((details_in_memory(&node), notices(&node.records(selecting("any"))).len()), (0, 1));
}

#[test]
fn the_uncut_labels_of_an_earlier_release_stay_on_disk_and_still_select() {
    let mut node = Node::new();
    let path = node.start("web");
    node.print(&path, ["old"]);
    node.remove(&path);
    let (file, directory) = (node.segments().remove(0), node.root.join("store"));
    let id = SegmentId::parse(file.file_name().unwrap().to_str().unwrap()).unwrap();
    let Ok(LoadResult::Intact { segment, mut preamble, .. }) = Segment::load(&directory, id, "a") else { panic!() };
    let blocks = fs::read(&file).unwrap().split_off(segment.start as usize);
    (preamble.source, preamble.first_line) = (Arc::new(Source { labels: large_labels(1), ..source("web") }), 0);
    Segment::create(&directory, id, &preamble).unwrap();
    append(&file, blocks);
    let loss = json!({"source": preamble.source, "reason": "Missed", "lines": 0, "span": Span::at(node.time)});
    fs::write(directory.join("losses.json"), json!({"totals": {}, "recent": [loss]}).to_string()).unwrap();

    node.restart();
    let records = node.records(selecting(&format!("{:057}=1", 1999)));
    assert_eq!((messages(&records), notices(&records).len()), (vec!["old".to_owned()], 1));
    assert_eq!(details_in_memory(&node), 0);
}

/// One pod with three segments, and then a namespace with twelve small pods.
fn flooded(labels: &Labels) -> Node {
    let mut node = Node::new();
    for attempt in 0..3 {
        let path = node.track(Source { attempt, ..source("web") });
        node.print(&path, noise(attempt..attempt + 1));
        node.collect();
    }
    for number in 0..12 {
        let path = node.track(Source { labels: labels.clone(), ..noisy(number) });
        node.print(&path, noise(0..100));
    }
    node.collect();
    node
}

#[test]
fn a_namespace_with_many_small_pods_or_large_labels_loses_its_own_lines() {
    for labels in [Labels::default(), large_labels(0)] {
        let node = flooded(&labels);
        node.store.set_max_bytes(80 << 10).unwrap();
        let records = node.records(in_shop());
        assert_eq!((messages(&records), notices(&records)), (noise(0..3), vec![]));
        assert!(node.store.stats().disk_bytes <= 80 << 10);
    }
}

#[test]
fn a_namespace_with_too_many_segments_loses_its_oldest() {
    let excess = flooded(&Labels::default()).store.catalog.lock().segments_to_evict(u64::MAX, 13);
    assert_eq!(excess.iter().map(|segment| &segment.source.pod).collect::<Vec<_>>(), ["noisy-0", "noisy-1"]);
}

#[test]
fn the_losses_of_one_namespace_do_not_hide_those_of_another() {
    let mut losses = Losses::default();
    for source in [source("web")].into_iter().chain((0..300).map(noisy)) {
        losses.add(Some(&Arc::new(source)), Reason::Retention, 1, Span::at(0));
    }
    let pods: Vec<_> = losses.recent.iter().flat_map(|loss| &loss.source).map(|source| source.pod.as_str()).collect();
    assert_eq!((pods.len(), pods[0], pods[1]), (256, "web", "noisy-45"));
}

#[test]
fn namespaces_take_turns_at_the_collector() {
    let (mut backlog, mut turns) = (Backlog::default(), Vec::new());
    for _ in 0..3 {
        let sources = [noisy(0), noisy(1), source("web")];
        backlog.add(sources.map(|source| (PathBuf::from(&source.pod), Arc::new(source))).into());
        let turn = |path: &Path| {
            turns.push(path.display().to_string());
            Ok(true)
        };
        backlog.run_round(turn).unwrap();
    }
    assert_eq!(turns, ["noisy-0", "web", "noisy-1", "web", "noisy-0", "web"]);
}

#[test]
fn a_long_line_that_has_not_ended_waits_on_disk() {
    let waiting = |node: &Node| {
        let paths = fs::read_dir(node.root.join("store")).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().unwrap() == "tmp").map(|path| fs::read(path).unwrap().len()).sum::<usize>()
    };
    let mut node = Node::new();
    let (path, parts) = (node.start("web"), ["a", "b", "c"].map(|letter| letter.repeat(20_000)));
    for (index, part) in parts.iter().enumerate() {
        node.write(&path, "stdout P", part);
        if index == 1 {
            node.restart();
        }
        node.collect();
        assert_eq!(waiting(&node), (index + 1) * 20_000);
    }
    node.print(&path, ["end"]);
    assert!(node.messages() == [parts.concat() + "end"]);
    assert_eq!(waiting(&node), 0);
}

#[test]
fn a_receiver_gets_new_lines_before_the_backlog_of_another_namespace() {
    let mut node = Node::new();
    let (flood, quiet) = (node.track(noisy(0)), node.start("web"));
    node.print(&flood, (0..1000).map(|number| format!("<{number}>{}", " ".repeat(10_000))));
    node.collect();
    let mut export = Export::new(node.store.clone(), Encoding::Forward { tag: "t".to_owned() }, None).unwrap();
    let (mut sent, mut progress) = (Vec::new(), Progress::More);
    let numbers = regex::bytes::Regex::new("<([0-9]+|quiet)>   ").unwrap();
    while progress == Progress::More {
        let batch = export.read();
        if sent.is_empty() {
            node.print(&quiet, ["<quiet>   "]);
            node.collect();
        }
        let request = export.encode(0..batch.lines, "").unwrap();
        sent.extend(numbers.captures_iter(&request).map(|found| String::from_utf8_lossy(&found[1]).into_owned()));
        export.acknowledge();
        assert_eq!(batch.lost, 0);
        progress = batch.progress;
    }
    let place = sent.iter().position(|line| line == "quiet").unwrap();
    sent.remove(place);
    assert!(place < 950, "{place}");
    assert_eq!(sent, (0..1000).map(|number| number.to_string()).collect::<Vec<_>>());
}

/// A query whose pattern has 20,000 states, so that one step of matching covers only about 200 bytes.
fn expensive(grep: &str) -> Query {
    Query { grep: format!("{grep}|{}", "[xy]{1000}".repeat(20)), ..Query::default() }
}

#[test]
fn an_expensive_pattern_pauses_within_a_line_and_finds_the_same() {
    let mut node = Node::new();
    let paths = [node.start("a"), node.start("b")];
    let long = "ab ".repeat(3000);
    let lines = [format!("{long}c"), "c".to_owned(), format!("c{long}"), format!("{long}écc"), long, "b c".to_owned()];
    for (index, line) in lines.iter().enumerate() {
        node.print(&paths[index % 2], [line]);
    }
    for (grep, tail) in [(r"\bc$", None), ("^c", None), (r"\Aa.* .cc\z", Some(9)), (r"c\s*", Some(9))] {
        let mut search = node.search(expensive(grep), tail, None, false);
        let steps: Vec<_> = std::iter::from_fn(|| Some(search.read_until(Instant::now())?.0)).collect();
        assert!(steps.len() > 100, "{grep}");
        let pattern = knarr_value::Pattern::new(grep);
        let expected: Vec<_> = lines.iter().filter(|line| pattern.is_match(line)).cloned().collect();
        assert!(!expected.is_empty() && messages(&parse(&steps.concat())) == expected, "{grep}");
    }
}

#[test]
fn an_expensive_pattern_pauses_within_a_row_of_victorialogs() {
    let query = VictoriaLogsQuery::new(Filter::new(expensive("c")).unwrap(), String::new());
    let row = |end: &str| json!({"_time": "2026-12-25T12:00:00Z", "_msg": "a".repeat(2000) + end});
    let mut rows = query.decode(format!("{}\n\n{}\n", row("c"), row("d")).into());
    assert!(rows.read_until(Instant::now()).unwrap().is_empty());
    assert_eq!(rows.flat_map(Option::unwrap).map(|row| row.record.is_empty()).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn lines_that_are_longer_than_their_logs_share_of_a_search_are_merged_in_order() {
    let mut node = Node::new();
    let paths: Vec<_> = (0..32).map(|pod| node.start(&format!("pod-{pod}"))).collect();
    let padding = |number| " ".repeat(if (60..64).contains(&number) { 300_000 } else { 0 });
    let lines: Vec<_> = (0..96).map(|number| format!("{number}{}", padding(number))).collect();
    for (index, line) in lines.iter().enumerate() {
        node.print(&paths[index % 32], [line]);
    }
    assert!(node.messages() == lines);
}
