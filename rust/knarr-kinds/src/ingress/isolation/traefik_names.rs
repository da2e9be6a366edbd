//! Traefik names an Ingress's Services, routes and Secrets by joining their namespace and name with hyphens. So
//! `shop/staging-web` and `shop-staging/web` get the same name, and one of them replaces the other.
//!
//! The formulas are those of Traefik's `pkg/provider/kubernetes/ingress/kubernetes.go`.

use std::collections::BTreeMap;

use knarr_schema::admission::{AdmissionRequest, Denial, ObjectQuery, Pass, Plugin, Reads, find_objects};
use knarr_value::Value;

use super::{INGRESSES, NETWORKING, validates_object, writes_object};
use crate::{annotation, text};

const CLASSES: &str = "ingressclasses";
const NAMESPACES: &str = "namespaces";
const CONTROLLER: &str = "traefik.io/ingress-controller";

pub struct IngressNames;

/// One of Traefik's separate lookup tables. Names can conflict only within a table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Table {
    Services,
    Routes,
    Secrets,
}

type Key = (Table, String);

/// Something that an Ingress puts into one of Traefik's tables.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    key: Key,
    /// What the key stands for, in words. Entries with the same key and meaning do not conflict.
    meaning: String,
}

/// Replaces each run of characters other than letters and digits with one hyphen.
fn normalize(name: &str) -> String {
    let words: Vec<&str> = name.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    words.join("-")
}

/// The entries of an Ingress, sorted and without repeats.
fn entries(namespace: &str, ingress: &Value) -> Vec<Entry> {
    let name = ingress.str_at(&["metadata", "name"]);
    let mut entries = Vec::new();
    for rule in ingress.list_at(&["spec", "rules"]) {
        for path in rule.list_at(&["http", "paths"]) {
            let Some(backend) = path.path(&["backend", "service"]) else { continue };
            let service = text(backend, "name");
            let number = backend.path(&["port", "number"]).and_then(Value::as_i64);
            let port = number.map_or_else(|| backend.str_at(&["port", "name"]).to_owned(), |number| number.to_string());
            entries.push(Entry {
                key: (Table::Services, normalize(&format!("{namespace}-{service}-{port}"))),
                meaning: format!("port {port} of the Service {namespace}/{service}"),
            });
            let route = format!("{namespace}-{name}-{}{}", text(rule, "host"), text(path, "path"));
            entries.push(Entry {
                key: (Table::Routes, normalize(&route)),
                meaning: format!("a route of the Ingress {namespace}/{name}"),
            });
        }
    }
    let secrets = ingress.list_at(&["spec", "tls"]).iter().map(|tls| text(tls, "secretName"));
    entries.extend(secrets.filter(|secret| !secret.is_empty()).map(|secret| Entry {
        key: (Table::Secrets, format!("{namespace}-{secret}")),
        meaning: format!("the Secret {namespace}/{secret}"),
    }));
    entries.sort_unstable();
    entries.dedup();
    entries
}

fn is_served_by_traefik(ingress: &Value, classes: &[&str]) -> bool {
    match ingress.path(&["spec", "ingressClassName"]).and_then(Value::as_str) {
        Some(class) => classes.contains(&class),
        None => {
            let class = annotation(ingress, "kubernetes.io/ingress.class").unwrap_or_default();
            !classes.is_empty() && matches!(class, "" | "traefik")
        }
    }
}

fn traefik_classes<'r>(reads: Reads<'r>) -> Vec<&'r str> {
    let classes = find_objects(reads, CLASSES).filter(|class| class.str_at(&["spec", "controller"]) == CONTROLLER);
    classes.map(|class| class.str_at(&["metadata", "name"])).collect()
}

fn served_entries(namespace: &str, ingress: &Value, classes: &[&str]) -> Vec<Entry> {
    if is_served_by_traefik(ingress, classes) { entries(namespace, ingress) } else { Vec::new() }
}

/// The entries that a write adds. A conflict that is already stored does not block other changes.
fn added_entries(request: &AdmissionRequest<'_>, ingress: &Value, classes: &[&str]) -> Vec<Entry> {
    let before = request.old.map_or_default(|old| served_entries(request.namespace, old, classes));
    let mut added = served_entries(request.namespace, ingress, classes);
    added.retain(|entry| before.binary_search(entry).is_err());
    added
}

/// Whether an Ingress in this namespace could produce one of `names`, which must be sorted and normalized.
fn could_belong_to(namespace: &str, names: &[String]) -> bool {
    let prefix = format!("{}-", normalize(namespace));
    names.get(names.partition_point(|name| *name < prefix)).is_some_and(|name| name.starts_with(&prefix))
}

impl Plugin for IngressNames {
    fn reads(&self, pass: Pass, request: &AdmissionRequest<'_>, _ingress: &Value, reads: &mut Vec<ObjectQuery>) {
        if validates_object(pass, request) {
            reads.push(ObjectQuery::new(NETWORKING, CLASSES, "", ""));
        }
    }

    fn dependent_reads(
        &self,
        pass: Pass,
        request: &AdmissionRequest<'_>,
        ingress: &Value,
        found: Reads<'_>,
        reads: &mut Vec<ObjectQuery>,
    ) {
        if !validates_object(pass, request) {
            return;
        }
        let added = added_entries(request, ingress, &traefik_classes(found));
        if added.is_empty() {
            return;
        }
        // The transaction does not check that these two lists are unchanged, because that check would make parallel
        // writes fail. `knarr status` reports a conflict that slips through.
        reads.push(ObjectQuery::new("", NAMESPACES, "", "").unguarded());
        reads.push(ObjectQuery::new(NETWORKING, INGRESSES, request.namespace, "").unguarded());
        let mut names: Vec<String> = added.iter().map(|entry| normalize(&entry.key.1)).collect();
        names.sort_unstable();
        let namespaces = find_objects(found, NAMESPACES).map(|namespace| namespace.str_at(&["metadata", "name"]));
        let others = namespaces.filter(|name| *name != request.namespace && could_belong_to(name, &names));
        reads.extend(others.map(|namespace| ObjectQuery::new(NETWORKING, INGRESSES, namespace, "")));
    }

    fn validate(&self, request: &AdmissionRequest<'_>, ingress: &Value, reads: Reads<'_>) -> Result<(), Denial> {
        if !writes_object(request) {
            return Ok(());
        }
        let classes = traefik_classes(reads);
        let added = added_entries(request, ingress, &classes);
        if added.is_empty() {
            return Ok(());
        }
        // Record at most two meanings per key. That is enough to find a conflict, because at least one of the two
        // differs from any given meaning.
        let mut meanings: BTreeMap<Key, Vec<String>> = added.iter().map(|entry| (entry.key.clone(), vec![])).collect();
        let mut record = |namespace: &str, ingress: &Value| {
            for entry in served_entries(namespace, ingress, &classes) {
                if let Some(known) = meanings.get_mut(&entry.key)
                    && known.len() < 2
                    && !known.contains(&entry.meaning)
                {
                    known.push(entry.meaning);
                }
            }
        };
        let name = ingress.str_at(&["metadata", "name"]);
        for other in find_objects(reads, INGRESSES) {
            let namespace = other.str_at(&["metadata", "namespace"]);
            if (namespace, other.str_at(&["metadata", "name"])) != (request.namespace, name) {
                record(namespace, other);
            }
        }
        record(request.namespace, ingress);
        for Entry { key, meaning } in &added {
            if let Some(other) = meanings[key].iter().find(|other| *other != meaning) {
                let (_, shared) = key;
                let why = format!("Traefik would confuse {meaning} with {other}, because it calls both {shared}");
                return Err(request.forbidden(ingress, format_args!("{why}; rename one of them")));
            }
        }
        Ok(())
    }
}
