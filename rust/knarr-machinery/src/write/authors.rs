//! Decides on the [`Author`] of each write: its user, its program and its class.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use knarr_base::User;
use knarr_store::{Op, Record};
use knarr_value::{Str, stored};
use memchr::memmem;

use crate::author::{Author, Class, is_heartbeat};
use crate::live_bytes::EVENTS;
use crate::machinery::Machinery;
use crate::registry::KindEntry;
use crate::request::{Caller, Request, Verb};

const RBAC: &[u8] = b"rbac.authorization.k8s.io/";
const SERVER: &str = "system:apiserver";
/// The User-Agent names of the controllers of knarr and Kubernetes. Anybody can send any User-Agent, so a name is
/// trusted only if the request has the credentials of an administrator or of kube-system.
const CONTROLLER_PROGRAMS: [&str; 10] = [
    "knarr-agent",
    "knarr-controllers",
    "knarr-hollow",
    "knarr-ingress",
    "knarr-repair",
    "knarr-scheduler",
    "knarr-virtual-address",
    "knarr-volumes",
    "kube-controller-manager",
    "kube-scheduler",
];
/// Controllers write under these field managers when they change what a user has declared.
const EDITING_MANAGERS: [&str; 2] = ["knarr-restart", "knarr-rollback"];

/// What a request tells about its author.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    user: Arc<User>,
    program: Str,
    caller: Caller,
    verb: Verb,
    subresource: Str,
    kind: Str,
    recreates: Str,
    has_editing_manager: bool,
}

impl Origin {
    pub fn of(request: &Request) -> Self {
        let options = &request.options;
        let (user, program) = match options.caller.on_behalf_of.as_deref() {
            Some((user, program)) => (user, program),
            None => (&request.user, &options.user_agent),
        };
        Self {
            user: Arc::clone(user),
            program: program.clone(),
            caller: options.caller.clone(),
            verb: request.verb,
            subresource: request.subresource.clone(),
            kind: request.kind.stored_kind().1.into(),
            recreates: if request.verb == Verb::Create { options.recreates.clone() } else { Str::default() },
            has_editing_manager: EDITING_MANAGERS.contains(&options.field_manager.as_str()),
        }
    }

    /// The origin of a write by a part of this process, such as the scheduler.
    pub fn in_process(user: Arc<User>) -> Self {
        Self {
            user,
            program: "knarr".into(),
            caller: Caller::default(),
            verb: Verb::Create,
            subresource: Str::default(),
            kind: Str::default(),
            recreates: Str::default(),
            has_editing_manager: false,
        }
    }

    pub fn for_subresource(self, parent: &KindEntry, subresource: &str) -> Self {
        Self { subresource: subresource.into(), kind: parent.stored_kind().1.into(), ..self }
    }

    /// Classifies a write. `object` is the stored object or, for a creation, the new one.
    fn class(&self, key: &[u8], object: Option<&[u8]>) -> Class {
        if self.subresource == "status" {
            return Class::Status;
        }
        if self.has_editing_manager {
            return Class::Edit;
        }
        // An operator's write to an owned object counts as a controller's write, except for RBAC objects. Anybody can
        // give an object an owner, and that must not hide a change of permissions.
        let is_owned = || !key.starts_with(RBAC) && object.is_some_and(has_controller);
        let is_operator = self.user.name.starts_with("system:serviceaccount:") && self.caller.session.is_empty();
        if key.starts_with(EVENTS) || self.is_part_of_cluster() || (is_operator && is_owned()) {
            return Class::Controller;
        }
        Class::Edit
    }

    fn is_part_of_cluster(&self) -> bool {
        let is_in = |wanted: &str| self.user.groups.iter().any(|group| group == wanted);
        let program = self.program.split('/').next().unwrap_or_default();
        let is_trusted = || is_in("system:masters") || is_in("system:serviceaccounts:kube-system");
        matches!(self.user.name.as_str(), SERVER | "system:kube-controller-manager" | "system:kube-scheduler")
            || is_in("system:nodes")
            || (CONTROLLER_PROGRAMS.contains(&program) && is_trusted())
    }
}

fn has_controller(object: &[u8]) -> bool {
    let has_owners = stored::decode(object).is_ok_and(|header| header.owner_uids().len() > 0);
    has_owners && memmem::find(object, b"\"controller\":true").is_some()
}

impl Machinery {
    /// Sets whether writes carry their [`Author`]. By default they do not.
    pub fn write_authors(&self, is_on: bool) {
        self.authors.is_on.store(is_on, Ordering::Relaxed);
    }

    /// Returns the operation that records the author of a write, if the write needs an author.
    pub(crate) fn author_op(
        &self,
        origin: Option<&Origin>,
        key: &[u8],
        old: Option<&Record>,
        new: Option<&[u8]>,
    ) -> Option<Op> {
        let authors = &self.authors;
        let old = old.map(|record| &record.value[..]);
        if !authors.is_on.load(Ordering::Relaxed) || is_heartbeat(key, old, new) {
            return None;
        }
        let time = self.clock.wall();
        let author = match origin {
            Some(origin) => Author {
                class: origin.class(key, old.or(new)),
                time,
                entry: 0,
                user: &origin.user.name,
                program: &origin.program,
                command: &origin.caller.command,
                verb: origin.verb.as_str(),
                subresource: &origin.subresource,
                kind: &origin.kind,
                recreates: if old.is_none() { &origin.recreates } else { "" },
            },
            None => {
                let verb = if new.is_some() { Verb::Update } else { Verb::Delete };
                Author { time, user: SERVER, program: "knarr", verb: verb.as_str(), ..Author::default() }
            }
        };
        let session = origin.map_or("", |origin| &origin.caller.session);
        let author = author.with_entry(authors.entry(&author, session, self.clock.now()));
        Some(Op::Put { key: authors.next_key(), value: author.encode(), lease: 0 })
    }
}
