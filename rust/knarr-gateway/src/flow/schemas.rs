//! Finds the FlowSchema of a request. The schemas are read from the store whenever they change.
//!
//! Two schemas always exist, whatever is in the store. `exempt` ensures that administrators never wait, and `catch-all`
//! takes the requests that match no other schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::HeaderValue;
use knarr_authz::{Attributes, MASTERS, Target};
use knarr_base::{Revision, User};
use knarr_store::{Change, KeySpace, Record, Sink, Store, StoreError, load_records};
use knarr_value::{Str, Value, stored, value};
use parking_lot::Mutex;

use super::seats::{Level, Seats};
use crate::limits::shares::tenant_key;

const KEYS: &[u8] = b"flowcontrol.apiserver.k8s.io/";
const KEYS_END: &[u8] = b"flowcontrol.apiserver.k8s.io0";
const SCHEMAS: &str = "flowschemas";
const LEVELS: &str = "prioritylevelconfigurations";
const EXEMPT: &str = "exempt";
const CATCH_ALL: &str = "catch-all";

/// The classification of a request.
pub struct Classification<'t> {
    pub level: &'t Arc<str>,
    /// The uids of the schema and of the level, for response headers.
    pub uids: &'t (HeaderValue, HeaderValue),
    /// Requests of one flow wait in the same queue.
    pub flow: String,
}

struct Schema {
    level: Arc<str>,
    uids: (HeaderValue, HeaderValue),
    /// The distinguisher method: ByUser, ByNamespace or empty.
    distinguisher: Str,
    rules: Vec<Rule>,
}

struct Rule {
    subjects: Vec<Subject>,
    resources: Vec<ResourceRule>,
    non_resources: Vec<(Vec<Str>, Vec<Str>)>,
}

enum Subject {
    User(Str),
    Group(Str),
    /// A ServiceAccount's namespace and name.
    Account(Str, Str),
}

struct ResourceRule {
    verbs: Vec<Str>,
    groups: Vec<Str>,
    resources: Vec<Str>,
    namespaces: Vec<Str>,
    cluster: bool,
}

/// All schemas, in order of precedence.
pub struct FlowSchemaTable(Vec<Schema>);

impl FlowSchemaTable {
    pub fn classify(&self, user: &User, attributes: &Attributes<'_>) -> Classification<'_> {
        let found = self.0.iter().find(|schema| schema.rules.iter().any(|rule| rule.matches(user, attributes)));
        // Fall back to the last schema, which also covers users without groups.
        let schema = found.unwrap_or(&self.0[self.0.len() - 1]);
        let flow = match (schema.distinguisher.as_str(), attributes.target) {
            ("ByUser", _) => tenant_key(&user.name).to_owned(),
            ("ByNamespace", Target::Resource { namespace, .. }) => namespace.to_owned(),
            _ => String::new(),
        };
        Classification { level: &schema.level, uids: &schema.uids, flow }
    }
}

fn strings_at(value: &Value, field: &str) -> Vec<Str> {
    list_at(value, field).iter().filter_map(Value::as_str).map(Str::from).collect()
}

fn list_at<'v>(value: &'v Value, field: &str) -> &'v [Value] {
    value.get(field).and_then(Value::as_list).unwrap_or_default()
}

fn contains_or_wildcard(list: &[Str], wanted: &str) -> bool {
    list.iter().any(|each| each == "*" || each == wanted)
}

impl Rule {
    fn from_value(value: &Value) -> Self {
        let subject = |each: &Value| {
            let text = |path: &[&str]| Str::from(each.str_at(path));
            match each.str_at(&["kind"]) {
                "User" => Subject::User(text(&["user", "name"])),
                "Group" => Subject::Group(text(&["group", "name"])),
                _ => Subject::Account(text(&["serviceAccount", "namespace"]), text(&["serviceAccount", "name"])),
            }
        };
        let resource = |each: &Value| ResourceRule {
            verbs: strings_at(each, "verbs"),
            groups: strings_at(each, "apiGroups"),
            resources: strings_at(each, "resources"),
            namespaces: strings_at(each, "namespaces"),
            cluster: each.get("clusterScope").and_then(Value::as_bool) == Some(true),
        };
        let other = |each: &Value| (strings_at(each, "verbs"), strings_at(each, "nonResourceURLs"));
        Self {
            subjects: list_at(value, "subjects").iter().map(subject).collect(),
            resources: list_at(value, "resourceRules").iter().map(resource).collect(),
            non_resources: list_at(value, "nonResourceRules").iter().map(other).collect(),
        }
    }

    fn matches(&self, user: &User, attributes: &Attributes<'_>) -> bool {
        self.subjects.iter().any(|subject| subject.matches(user)) && self.matches_target(attributes)
    }

    fn matches_target(&self, attributes: &Attributes<'_>) -> bool {
        let verb = attributes.verb;
        match attributes.target {
            Target::Path(path) => self.non_resources.iter().any(|(verbs, urls)| {
                let below = |url: &Str| url.strip_suffix('*').is_some_and(|start| path.starts_with(start));
                contains_or_wildcard(verbs, verb) && urls.iter().any(|url| url == path || below(url))
            }),
            Target::Resource { group, resource, subresource, namespace, .. } => self.resources.iter().any(|rule| {
                let is = |named: &Str| match named.split_once('/') {
                    Some((parent, below)) => parent == resource && below == subresource,
                    None => named == "*" || (named == resource && subresource.is_empty()),
                };
                contains_or_wildcard(&rule.verbs, verb)
                    && contains_or_wildcard(&rule.groups, group)
                    && rule.resources.iter().any(is)
                    && if namespace.is_empty() {
                        rule.cluster
                    } else {
                        contains_or_wildcard(&rule.namespaces, namespace)
                    }
            }),
        }
    }
}

impl Subject {
    fn matches(&self, user: &User) -> bool {
        match self {
            Self::User(name) => name == "*" || *name == user.name,
            Self::Group(name) => name == "*" || user.groups.iter().any(|group| group == name),
            Self::Account(namespace, name) => {
                let account = user.name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
                account.is_some_and(|(its, own)| *namespace == its && (name == "*" || name == own))
            }
        }
    }
}

fn parse_level(spec: &Value) -> Level {
    if spec.str_at(&["type"]) == "Exempt" {
        return Level::Exempt;
    }
    let number = |path: &[&str]| {
        let number = spec.path(path).and_then(Value::as_i64);
        number.map(|number| u32::try_from(number).unwrap_or(0))
    };
    let queuing = |field: &str| number(&["limited", "limitResponse", "queuing", field]).unwrap_or(0) as usize;
    let (queues, hand, length) = (queuing("queues"), queuing("handSize"), queuing("queueLengthLimit"));
    Level::Limited {
        shares: number(&["limited", "nominalConcurrencyShares"]).unwrap_or(0),
        lendable: number(&["limited", "lendablePercent"]).unwrap_or(0),
        borrows: number(&["limited", "borrowingLimitPercent"]),
        queued: queues.saturating_mul(length),
        queued_of_flow: hand.saturating_mul(length),
    }
}

/// Keeps the FlowSchema table and the seats of each priority level up to date with the store.
struct FlowConfigFeed {
    table: Arc<ArcSwap<FlowSchemaTable>>,
    seats: Arc<Seats>,
    objects: Mutex<Objects>,
}

/// Reads the existing objects and all later changes.
pub fn sync_from_store(store: &Arc<dyn Store>, seats: Arc<Seats>) -> Result<Arc<ArcSwap<FlowSchemaTable>>, StoreError> {
    let table = Arc::new(ArcSwap::from_pointee(FlowSchemaTable(Vec::new())));
    let feed = Arc::new(FlowConfigFeed { table: table.clone(), seats, objects: Mutex::default() });
    feed.rebuild_table(&Objects::new());
    store.subscribe(feed.clone());
    load_records(&**store, (KEYS, KEYS_END), |key, record| apply_record(&mut feed.objects.lock(), key, record))?;
    feed.rebuild_table(&feed.objects.lock());
    Ok(table)
}

/// Schemas and levels by plural and name.
type Objects = BTreeMap<(Str, Str), Value>;

fn apply_record(objects: &mut Objects, key: &[u8], record: Option<&Arc<Record>>) {
    let mut parts = std::str::from_utf8(key).unwrap_or_default().splitn(4, '/').skip(1);
    let (Some(plural), Some(_namespace), Some(name)) = (parts.next(), parts.next(), parts.next()) else { return };
    let key = (Str::from(plural), Str::from(name));
    match record.and_then(|record| stored::to_value(&record.value, record.mod_revision).ok()) {
        Some(object) => objects.insert(key, object),
        None => objects.remove(&key),
    };
}

impl Sink for FlowConfigFeed {
    fn changes(&self, space: KeySpace, _revision: Revision, changes: &[Change]) {
        let mut concerned = changes.iter().filter(|change| change.key.starts_with(KEYS)).peekable();
        if space != KeySpace::Cluster || concerned.peek().is_none() {
            return;
        }
        let mut objects = self.objects.lock();
        concerned.for_each(|change| apply_record(&mut objects, &change.key, change.record.as_ref()));
        self.rebuild_table(&objects);
    }
}

impl FlowConfigFeed {
    fn rebuild_table(&self, objects: &Objects) {
        let of = |kind: &'static str| objects.iter().filter(move |((plural, _), _)| plural == kind);
        let fixed = |name: &str, spec: Value| (Str::from(name), (Str::default(), spec));
        let mut levels: BTreeMap<Str, (Str, Value)> = BTreeMap::from([
            fixed(EXEMPT, value!({ "type": "Exempt" })),
            fixed(CATCH_ALL, value!({ "type": "Limited", "limited": { "nominalConcurrencyShares": 5 } })),
        ]);
        let spec = |object: &Value| {
            let uid = Str::from(object.str_at(&["metadata", "uid"]));
            (uid, object.get("spec").cloned().unwrap_or_default())
        };
        levels.extend(of(LEVELS).map(|((_, name), object)| (name.clone(), spec(object))));
        let everything = |group: &str, level: &str, precedence: i64| {
            value!({
                "priorityLevelConfiguration": { "name": level }, "matchingPrecedence": precedence,
                "rules": [{
                    "subjects": [{ "kind": "Group", "group": { "name": group } }],
                    "resourceRules": [{
                        "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true
                    }],
                    "nonResourceRules": [{ "verbs": ["*"], "nonResourceURLs": ["*"] }]
                }]
            })
        };
        let mut schemas: BTreeMap<Str, (Str, Value)> = BTreeMap::from([
            fixed(EXEMPT, everything(MASTERS, EXEMPT, 1)),
            fixed(CATCH_ALL, everything("*", CATCH_ALL, 10_000)),
        ]);
        schemas.extend(of(SCHEMAS).map(|((_, name), object)| (name.clone(), spec(object))));
        let mut sorted: Vec<(i64, Str, Schema)> = Vec::new();
        for (name, (uid, spec)) in schemas {
            let wanted = spec.str_at(&["priorityLevelConfiguration", "name"]);
            // A schema whose level does not exist is ignored.
            let Some((level_uid, _)) = levels.get(wanted) else { continue };
            let header = |uid: &Str| HeaderValue::from_str(uid).unwrap_or(HeaderValue::from_static(""));
            let schema = Schema {
                level: wanted.into(),
                uids: (header(&uid), header(level_uid)),
                distinguisher: Str::from(spec.str_at(&["distinguisherMethod", "type"])),
                rules: list_at(&spec, "rules").iter().map(Rule::from_value).collect(),
            };
            sorted.push((spec.get("matchingPrecedence").and_then(Value::as_i64).unwrap_or(0), name, schema));
        }
        sorted.sort_by(|(a, first, _), (b, second, _)| (a, first).cmp(&(b, second)));
        let table = FlowSchemaTable(sorted.into_iter().map(|(_, _, schema)| schema).collect());
        self.seats
            .set_levels(&levels.iter().map(|(name, (_, spec))| (name.as_str().into(), parse_level(spec))).collect());
        self.table.store(Arc::new(table));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, groups: &[&str]) -> User {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        User { name: name.to_owned(), uid: String::new(), groups, extra: Vec::new() }
    }

    fn schema(level: &str, precedence: i64, subject: Value, rule: Value) -> Value {
        let mut rule = rule;
        rule.set_path(&["subjects"], Value::List(vec![subject]));
        value!({ "metadata": { "uid": "u" }, "spec": {
            "priorityLevelConfiguration": { "name": level }, "matchingPrecedence": precedence,
            "distinguisherMethod": { "type": "ByNamespace" }, "rules": [(rule)]
        } })
    }

    #[test]
    fn the_first_schema_that_means_a_request_decides() {
        let table = Arc::new(ArcSwap::from_pointee(FlowSchemaTable(Vec::new())));
        let feed = FlowConfigFeed { table: table.clone(), seats: Arc::new(Seats::new(9)), objects: Mutex::default() };
        let pods = || {
            value!({ "resourceRules": [{
            "verbs": ["list"], "apiGroups": [""], "resources": ["pods", "pods/status"], "namespaces": ["*"]
        }] })
        };
        let bob = value!({ "kind": "User", "user": { "name": "bob" } });
        let account = value!({ "kind": "ServiceAccount", "serviceAccount": { "namespace": "ops", "name": "*" } });
        let health = value!({ "nonResourceRules": [{ "verbs": ["get"], "nonResourceURLs": ["/health/*"] }] });
        let objects = [
            (LEVELS, "slow", value!({ "spec": { "type": "Limited", "limited": { "nominalConcurrencyShares": 1 } } })),
            (SCHEMAS, "bobs", schema("slow", 50, bob.clone(), pods())),
            (SCHEMAS, "dangling", schema("gone", 2, bob, pods())),
            (SCHEMAS, "health", schema("slow", 50, account, health)),
        ];
        feed.rebuild_table(
            &objects.into_iter().map(|(plural, name, object)| ((plural.into(), name.into()), object)).collect(),
        );
        let sorted = |user: &User, verb: &str, target: Target<'_>| {
            let table = table.load();
            let sorted = table.classify(user, &Attributes { verb, target });
            format!("{} {}", sorted.level, sorted.flow)
        };
        let pods = |subresource, namespace| Target::Resource {
            group: "",
            resource: "pods",
            subresource,
            namespace,
            name: "",
            node_name: None,
        };
        let (bob, ops) = (user("bob", &[]), user("system:serviceaccount:ops:x", &[]));
        assert_eq!(sorted(&bob, "list", pods("", "n")), "slow n");
        assert_eq!(sorted(&bob, "list", pods("status", "n")), "slow n");
        assert_eq!(sorted(&bob, "list", pods("log", "n")), "catch-all ");
        assert_eq!(sorted(&bob, "get", pods("", "n")), "catch-all ");
        assert_eq!(sorted(&bob, "list", pods("", "")), "catch-all ", "the rule is not for the whole cluster");
        assert_eq!(sorted(&ops, "get", Target::Path("/health/x")), "slow ");
        assert_eq!(sorted(&ops, "get", Target::Path("/healthz")), "catch-all ");
        assert_eq!(sorted(&user("root", &[MASTERS]), "list", pods("", "n")), "exempt ");
    }
}
