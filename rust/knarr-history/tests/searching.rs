//! Goal: a search finds exactly what it asks for, and its cost grows with the size of its result. It never finds an
//! erased change, and no Secret's plain value is on the disk.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use knarr_base::{Clock, Revision};
use knarr_history::{Include, ObjectKey, Search, Version};
use knarr_value::{LabelSelector, stored, value};

use crate::common::{Master, SETTINGS, object, with_data};

const SECRET: &str = r#"{"metadata":{"annotations":{"copy":"hunter2"}},"data":{"password":"hunter2"}}"#;

#[test]
fn each_filter_selects_its_changes() {
    let master = Master::new(SETTINGS);
    let namespace = master.write("ann", "core/namespaces//shop", Some(object(r#"{"metadata":{}}"#)));
    let created = master.write("ann", "core/configmaps/shop/a", with_data("1"));
    let between = master.clock.wall();
    let updated = master.write("controller", "core/configmaps/shop/a", with_data("2"));
    let elsewhere = master.write("bob", "apps/deployments/blog/a", with_data("1"));
    let deleted = master.write("controller", "core/configmaps/shop/a", None);
    let bobs_entry = master.everything()[3].author().entry;
    let edits = Search::default;
    let all = || Search { include: Include::All, ..edits() };
    for (search, expected) in [
        (edits(), vec![namespace, created, elsewhere]),
        (Search { include: Include::Lasting, ..edits() }, vec![namespace, created, elsewhere, deleted]),
        (Search { namespace: Some("shop"), ..edits() }, vec![namespace, created]),
        (Search { namespace: Some(""), ..all() }, vec![namespace]),
        (Search { plural: "configmaps", namespace: Some("shop"), name: "a", ..all() }, vec![created, updated, deleted]),
        (Search { group: "apps", plural: "deployments", ..all() }, vec![elsewhere]),
        (Search { plural: "deployments", ..all() }, vec![]),
        (Search { user: "ann", ..all() }, vec![namespace, created]),
        (Search { entry: Some(bobs_entry), ..all() }, vec![elsewhere]),
        (Search { labels: LabelSelector::parse("app!=web").expect("a selector"), ..all() }, vec![namespace]),
        (Search { since: Some(between), ..edits() }, vec![created, elsewhere]),
        (Search { until: Some(between), ..all() }, vec![namespace, created]),
        (Search { after: created, before: Some(deleted), ..all() }, vec![updated, elsewhere]),
    ] {
        let found: Vec<_> = master.find(&search).iter().map(|change| change.revision).collect();
        assert_eq!(found, expected, "{search:?}");
    }
}

#[test]
fn one_objects_history_reads_only_its_own_blocks() {
    let master = Master::new(knarr_history::Settings { bytes_max: 4 << 20, ..SETTINGS });
    let filler = "x".repeat(2_000);
    for number in 0..12_000 {
        let name = if number % 4_000 == 0 { "rare".to_owned() } else { format!("c{number}") };
        master.write("controller", &format!("core/configmaps/shop/{name}"), with_data(&filler));
    }
    let rare = ObjectKey { plural: "configmaps", namespace: "shop", name: "rare", group: "" };
    let (plural, name, namespace) = (rare.plural, rare.name, Some(rare.namespace));
    let search = Search { plural, namespace, name, include: Include::All, limit: 10, ..Search::default() };
    let page = master.history.view().search(&search);
    assert_eq!((page.changes.len(), page.blocks, page.next), (3, 3, None));
    assert_eq!(master.everything().len(), 12_000);
}

#[test]
fn a_custom_object_is_shown_in_its_stored_version() {
    let value = stored::from_value("v2@b9ccb90f", &value!({ "metadata": { "name": "a" } }), &[]).into();
    let version = Version { value, created: Revision(2), modified: Revision(3) };
    let json = version.to_json(&ObjectKey { group: "example.com", ..ObjectKey::default() }, "Thing", "v1");
    let expected = r#"{"kind":"Thing","apiVersion":"example.com/v2","metadata":{"name":"a","resourceVersion":"3"}}"#;
    assert_eq!(String::from_utf8_lossy(&json), expected);
}

#[test]
fn a_plain_secret_is_recorded_without_its_values() {
    let master = Master::new(SETTINGS);
    master.write("ann", "core/secrets/shop/db", Some(object(SECRET)));
    master.write("ann", "core/secrets/shop/db", None);
    let changes = master.everything();
    let json = changes[1].before.as_ref().expect("a version").to_json(&changes[1].object(), "Secret", "v1");
    assert!(String::from_utf8_lossy(&json).ends_with(r#""annotations":{"copy":""}},"data":{"password":""}}"#));
    assert!(changes.iter().all(|change| change.values_lost));
    assert!(master.has_on_disk("password") && !master.has_on_disk("hunter2"));
}

#[test]
fn a_rotation_removes_what_the_old_key_encrypted() {
    let master = Master::new(SETTINGS);
    master.write("ann", "core/secrets/shop/db", Some([&b"key1"[..], &object(SECRET)].concat().into()));
    master.settle();
    assert_eq!(master.everything()[0].after.as_ref().expect("a version").value, object(SECRET));
    assert!(master.has_on_disk("hunter2"));
    master.host.current_key.store(b'2', Ordering::Relaxed);
    master.write_without_author("knarr/encryption/keyring", Some(Bytes::from("2")));
    assert!(master.everything()[0].values_lost);
    master.settle();
    assert!(!master.has_on_disk("hunter2"));
    assert_eq!(master.everything()[0].author().user, "ann");
}

#[test]
fn a_master_that_was_away_erases_too_and_says_who_asked() {
    let mut master = Master::new(SETTINGS);
    master.write("ann", "core/configmaps/shop/a", with_data("hunter2"));
    let kept = master.write("ann", "core/configmaps/shop/b", with_data("other"));
    master.write("ann", "core/configmaps/shop/a", with_data("fixed"));
    master.settle();
    master.kill();
    drop(master.history.erase("bob", &ObjectKey { group: "", plural: "configmaps", namespace: "shop", name: "a" }));
    master.restart();
    let changes = master.everything();
    let found: Vec<_> = changes.iter().map(|change| (change.revision, change.author().user)).collect();
    assert_eq!(found, [(kept, "ann"), (Revision(kept.0 + 2), "bob")]);
    assert_eq!((&changes[1].before, &changes[1].after), (&None, &None));
    assert_eq!(master.config_maps_at(kept)[0].1, with_data("fixed").expect("an object"));
    master.settle();
    assert!(master.has_on_disk("other") && !master.has_on_disk("hunter2"));
}
