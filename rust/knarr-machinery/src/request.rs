//! A request as the machinery sees it (without HTTP), and its response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use knarr_admission::Operation;
use knarr_base::{Term, User};
use knarr_value::{Map, Str, Value};
use knarr_watch::Watcher;

use crate::registry::KindEntry;
use crate::status::Status;

/// Kubernetes' verbs on objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
}

impl Verb {
    /// The name in RBAC rules and discovery.
    pub fn as_str(self) -> &'static str {
        match self {
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Watch => "watch",
            Verb::Create => "create",
            Verb::Update => "update",
            Verb::Patch => "patch",
            Verb::Delete => "delete",
            Verb::DeleteCollection => "deletecollection",
        }
    }

    pub fn parse(word: &str) -> Option<Self> {
        Some(match word {
            "get" => Verb::Get,
            "list" => Verb::List,
            "watch" => Verb::Watch,
            "create" => Verb::Create,
            "update" => Verb::Update,
            "patch" => Verb::Patch,
            "delete" => Verb::Delete,
            "deletecollection" => Verb::DeleteCollection,
            _ => return None,
        })
    }

    /// Whether the verb changes objects.
    pub fn mutates(self) -> bool {
        !matches!(self, Verb::Get | Verb::List | Verb::Watch)
    }
}

/// How unknown and duplicate fields of a body are handled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    /// The server's default: accepted, with a Warning header for each.
    #[default]
    Warn,
    Strict,
}

/// The option that deletes an object which cannot be read.
pub(crate) const IGNORE_READ_ERROR: &str = "ignoreStoreReadErrorWithClusterBreakingPotential";

/// `preconditions` of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preconditions {
    pub uid: Option<Str>,
    pub resource_version: Option<Str>,
}

/// Query parameters (and, for a delete, the DeleteOptions in the body) with Kubernetes' names. A value that the
/// machinery validates is kept unparsed, so that an error can quote it as the client sent it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// `dryRun`: every given value; only `All` is valid.
    pub dry_run: Vec<Str>,
    pub field_manager: Str,
    pub force: Option<bool>,
    /// `fieldValidation`: empty, Ignore, Warn or Strict.
    pub field_validation: Str,
    pub propagation_policy: Option<Str>,
    pub grace_period_seconds: Option<i64>,
    pub preconditions: Option<Preconditions>,
    pub orphan_dependents: Option<bool>,
    pub ignore_read_error: bool,
    pub resource_version: Str,
    pub resource_version_match: Str,
    pub limit: i64,
    pub continue_token: Str,
    pub label_selector: Str,
    pub field_selector: Str,
    pub timeout_seconds: Option<i64>,
    pub allow_watch_bookmarks: bool,
    /// An extension of knarr for watches. See [`knarr_watch::ChangedFields`].
    pub changed_fields: Str,
    /// An extension of knarr for lists and watches. See [`knarr_watch::NamespaceSet`].
    pub namespaces: Str,
    /// An extension of knarr for creates: the uid of the deleted object that this create restores. The history records
    /// the uid, and the object keeps the managedFields of the body.
    pub recreates: Str,
    /// An extension of knarr for creates: a custom object keeps the status and the generation of the body.
    pub keep_status: bool,
    pub send_initial_events: Option<bool>,
    pub pretty: bool,
    /// `includeObject` of a Table: None, Metadata (default) or Object.
    pub include_object: Str,
    /// The Raft term of the leader that decided to make this write. The write fails in any other term. Set by a header,
    /// never by the query.
    pub term: Option<Term>,
    /// Whether to skip webhooks and policies, because the write is a step of a request that they have already admitted,
    /// such as an eviction. Only the server sets this.
    pub reviewed: bool,
    /// Identifies the connection, so that its watches get their bookmarks in the same second
    /// ([`knarr_watch::WatchSpec::turn`]).
    pub turn: u32,
    /// The request's User-Agent. Its part before the first `/` is the default name of the field manager.
    pub user_agent: Str,
    pub caller: Caller,
}

/// What the history shows about the sender of a write, beyond its user and User-Agent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Caller {
    /// The header Kubectl-Session, which is the same in all requests of one command.
    pub session: Str,
    /// The header Kubectl-Command, such as `kubectl apply`.
    pub command: Str,
    /// The client's user and User-Agent, if the server makes this write for a client, as in an eviction. Only the
    /// server sets this.
    pub on_behalf_of: Option<Arc<(Arc<User>, Str)>>,
}

impl Caller {
    /// Reads the headers. `header` looks up a header by its lowercase name, and returns "" for a missing header.
    pub fn from_headers<'a>(header: impl Fn(&'static str) -> &'a str) -> Self {
        let session = header("kubectl-session").into();
        Self { session, command: header("kubectl-command").into(), on_behalf_of: None }
    }
}

impl Options {
    /// Reads one query parameter. Unknown names are ignored, like in Kubernetes. Errors: 400 with Go's message for an
    /// invalid number or boolean.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Status> {
        match name {
            "dryRun" => self.dry_run.push(value.into()),
            "fieldManager" => self.field_manager = value.into(),
            "force" => self.force = Some(parse_query_bool(value)),
            "fieldValidation" => self.field_validation = value.into(),
            "propagationPolicy" => self.propagation_policy = Some(value.into()),
            "gracePeriodSeconds" => self.grace_period_seconds = Some(parse_query_int(value)?),
            "orphanDependents" => self.orphan_dependents = Some(parse_query_bool(value)),
            IGNORE_READ_ERROR => self.ignore_read_error = parse_query_bool(value),
            "resourceVersion" => self.resource_version = value.into(),
            "resourceVersionMatch" => self.resource_version_match = value.into(),
            "limit" => self.limit = parse_query_int(value)?,
            "continue" => self.continue_token = value.into(),
            "labelSelector" => self.label_selector = value.into(),
            "fieldSelector" => self.field_selector = value.into(),
            "timeoutSeconds" => self.timeout_seconds = Some(parse_query_int(value)?),
            "allowWatchBookmarks" => self.allow_watch_bookmarks = parse_query_bool(value),
            "namespaces" => self.namespaces = value.into(),
            "changedFields" => self.changed_fields = value.into(),
            "recreates" => self.recreates = value.into(),
            "keepStatus" => self.keep_status = parse_query_bool(value),
            "sendInitialEvents" => self.send_initial_events = Some(parse_query_bool(value)),
            "pretty" => self.pretty = parse_query_bool(value),
            "includeObject" => self.include_object = value.into(),
            _ => {}
        }
        Ok(())
    }

    /// The options as an object: `CreateOptions`, `UpdateOptions` or `DeleteOptions`.
    pub fn to_value(&self, operation: Operation) -> Value {
        let kind = match operation {
            Operation::Create => "CreateOptions",
            Operation::Delete => "DeleteOptions",
            _ => "UpdateOptions",
        };
        let mut out = Map::new();
        out.insert("kind", kind);
        out.insert("apiVersion", "meta.k8s.io/v1");
        let text = |out: &mut Map, name: &'static str, text: &str| {
            if !text.is_empty() {
                out.insert(name, text);
            }
        };
        if operation == Operation::Delete {
            if let Some(seconds) = self.grace_period_seconds {
                out.insert("gracePeriodSeconds", seconds);
            }
            if let Some(Preconditions { uid, resource_version }) = &self.preconditions {
                let mut given = Map::new();
                text(&mut given, "uid", uid.as_deref().unwrap_or_default());
                text(&mut given, "resourceVersion", resource_version.as_deref().unwrap_or_default());
                out.insert("preconditions", Value::Map(given));
            }
            if let Some(orphan) = self.orphan_dependents {
                out.insert("orphanDependents", orphan);
            }
            text(&mut out, "propagationPolicy", self.propagation_policy.as_deref().unwrap_or_default());
        }
        if !self.dry_run.is_empty() {
            out.insert("dryRun", self.dry_run.iter().map(Str::as_str).collect::<Value>());
        }
        if operation != Operation::Delete {
            text(&mut out, "fieldManager", &self.field_manager);
            text(&mut out, "fieldValidation", &self.field_validation);
        }
        Value::Map(out)
    }

    /// The minimum revision for a read, given the parsed `resourceVersion`. None requires the latest state.
    pub(crate) fn min_revision(&self, revision: u64) -> Option<u64> {
        (!self.resource_version.is_empty()).then_some(revision)
    }

    /// The name under which a write is recorded in managedFields: `fieldManager`, else the client's program name.
    pub fn manager(&self) -> &str {
        if !self.field_manager.is_empty() {
            return &self.field_manager;
        }
        let agent = self.user_agent.as_str();
        let program = agent.split('/').next().unwrap_or("");
        if program.is_empty() {
            return "unknown";
        }
        // Limits a manager's name to 128 bytes without unprintable characters, like Kubernetes.
        let end = program.char_indices().find(|(at, c)| *at + c.len_utf8() > 128 || c.is_control()).map(|(at, _)| at);
        &program[..end.unwrap_or(program.len())]
    }
}

/// Go's conversion of a boolean in a query: everything except `false` and `0` is true, including the empty value.
fn parse_query_bool(value: &str) -> bool {
    !(value.eq_ignore_ascii_case("false") || value == "0")
}

fn parse_query_int(value: &str) -> Result<i64, Status> {
    if value.is_empty() {
        return Ok(0);
    }
    value.parse::<i64>().map_err(|error| {
        let why = match error.kind() {
            std::num::IntErrorKind::PosOverflow | std::num::IntErrorKind::NegOverflow => "value out of range",
            _ => "invalid syntax",
        };
        Status::bad_request(format!("strconv.ParseInt: parsing {value:?}: {why}"))
    })
}

/// The wire encoding of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Encoding {
    #[default]
    Json,
    Yaml,
    Protobuf,
}

/// Whether a response holds full objects, a Table or only metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Form {
    #[default]
    Object,
    /// `as=Table;g=meta.k8s.io;v=v1` (or v1beta1)
    Table { version: &'static str },
    /// `as=PartialObjectMetadata` or, for a list, `as=PartialObjectMetadataList`
    PartialObjectMetadata { version: &'static str },
}

/// The negotiated format. The gateway reads it from the Accept header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Accept {
    pub encoding: Encoding,
    pub form: Form,
}

/// One request, after authentication and authorization.
#[derive(Clone, Debug)]
pub struct Request {
    pub verb: Verb,
    pub kind: Arc<KindEntry>,
    /// Empty for a cluster-scoped object and for a list over all namespaces.
    pub namespace: Str,
    /// Empty when creating an object, and when listing or watching a collection.
    pub name: Str,
    /// Empty, `status`, `scale`, `binding`, `finalize`, ...
    pub subresource: Str,
    pub user: Arc<User>,
    pub body: Bytes,
    /// The header Content-Type as sent (parameters included).
    pub content_type: Str,
    pub accept: Accept,
    pub options: Options,
}

/// The response. A `Watch` is a stream. The hub ends the stream after `timeout`, so that callers need no timer.
pub enum Response {
    Whole { code: u16, content_type: &'static str, chunks: Vec<Bytes>, warnings: Vec<String>, retry_after: u32 },
    Watch { content_type: &'static str, watcher: Watcher, timeout: Duration, warnings: Vec<String> },
}

impl Response {
    /// The whole body in one piece. A watch has none.
    pub fn body(&self) -> Vec<u8> {
        match self {
            Response::Whole { chunks, .. } => chunks.concat(),
            Response::Watch { .. } => Vec::new(),
        }
    }

    /// Adds a warning for the client, before all others.
    pub fn warn(&mut self, text: &str) {
        let (Response::Whole { warnings, .. } | Response::Watch { warnings, .. }) = self;
        warnings.insert(0, text.to_owned());
    }

    pub fn code(&self) -> u16 {
        match self {
            Response::Whole { code, .. } => *code,
            Response::Watch { .. } => 200,
        }
    }
}

/// Handles requests. For the scheduler and Python in the same process, this is the gateway (authorization, flow
/// control, then the machinery); in tests, it is the machinery itself.
pub trait Api: Send + Sync {
    fn call(&self, request: Request) -> knarr_base::BoxFuture<Response>;
}
