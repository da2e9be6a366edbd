//! Caches templates of heartbeat updates, for the fast path in `verbs/renew`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use hashbrown::HashMap;
use knarr_base::limits::CACHED_UPDATES_MAX;
use knarr_base::{Revision, User};
use knarr_value::Str;
use parking_lot::Mutex;

use crate::request::{Options, Request};

/// The kind, content type and options of an update. Usually the same for all nodes.
#[derive(Debug, PartialEq)]
pub(crate) struct RequestOptions {
    serial: u64,
    content_type: Str,
    options: Options,
}

/// A cached update, against which later updates are matched for the fast path.
#[derive(Debug)]
pub(crate) struct RenewalTemplate {
    pub request_options: Arc<RequestOptions>,
    pub user: Arc<User>,
    /// The request body with the resourceVersion and the time cut out, at the offsets in `holes`.
    pub text: Box<[u8]>,
    pub holes: [usize; 2],
    /// Whether the first hole is the resourceVersion.
    pub revision_first: bool,
    /// The offsets of two times in the stored object: the heartbeat, and the field manager's time in managedFields.
    pub renewed_at: usize,
    pub owned_at: usize,
    /// The objects that admission read, and their revisions. If one has changed, admission must run again.
    pub reads: Vec<(Bytes, Revision)>,
    /// The revision of the last write.
    pub revision: AtomicU64,
}

/// Renewal templates by object key, in two generations. When the young generation fills up, the old generation is
/// dropped.
#[derive(Debug, Default)]
pub(crate) struct RenewalCache {
    known: Mutex<Generations>,
    /// The number of updates on the fast path.
    pub count: AtomicU64,
}

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Bytes, Arc<RenewalTemplate>>,
    old: HashMap<Bytes, Arc<RenewalTemplate>>,
    request_options: Option<Arc<RequestOptions>>,
}

impl RenewalCache {
    pub fn find(&self, key: &Bytes) -> Option<Arc<RenewalTemplate>> {
        let mut all = self.known.lock();
        if let Some(known) = all.young.get(key) {
            return Some(Arc::clone(known));
        }
        let known = all.old.remove(key)?;
        all.put(key.clone(), Arc::clone(&known));
        Some(known)
    }

    pub fn put(&self, key: Bytes, known: RenewalTemplate) {
        self.known.lock().put(key, Arc::new(known));
    }

    pub fn intern_options(&self, request: &Request) -> Arc<RequestOptions> {
        let request_options = RequestOptions {
            serial: request.kind.serial,
            content_type: request.content_type.clone(),
            options: request.options.clone(),
        };
        let mut all = self.known.lock();
        match &all.request_options {
            Some(known) if **known == request_options => Arc::clone(known),
            _ => Arc::clone(all.request_options.insert(Arc::new(request_options))),
        }
    }
}

impl Generations {
    fn put(&mut self, key: Bytes, known: Arc<RenewalTemplate>) {
        if self.young.len() >= CACHED_UPDATES_MAX / 2 {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, known);
    }
}

impl RenewalTemplate {
    /// Extracts the revision and the time from a body. Returns None if anything else differs from the template.
    pub fn extract_revision_and_time<'t>(&self, text: &'t [u8]) -> Option<(u64, &'t str)> {
        let [first, second] = self.holes;
        let (one, rest) = split_at_quote(text.strip_prefix(&self.text[..first])?)?;
        let (two, rest) = split_at_quote(rest.strip_prefix(&self.text[first..second])?)?;
        if rest != &self.text[second..] {
            return None;
        }
        let (revision, time) = if self.revision_first { (one, two) } else { (two, one) };
        Some((revision.parse().ok()?, time))
    }

    pub fn matches_request(&self, request: &Request) -> bool {
        let RequestOptions { serial, content_type, options } = &*self.request_options;
        *serial == request.kind.serial
            && *content_type == request.content_type
            && *options == request.options
            && (Arc::ptr_eq(&self.user, &request.user) || self.user == request.user)
    }
}

/// The text up to the next quote, and the rest from there on.
pub(crate) fn split_at_quote(text: &[u8]) -> Option<(&str, &[u8])> {
    let (hole, rest) = text.split_at(text.iter().position(|byte| *byte == b'"')?);
    Some((std::str::from_utf8(hole).ok()?, rest))
}
