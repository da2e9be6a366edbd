//! get and list: finds stored bytes and assembles the response.

use bytes::Bytes;
use knarr_base::Revision;
use knarr_schema::FieldError;
use knarr_store::{HeldRecord, KeySpace, Record, StoreError};
use knarr_value::{FieldSelector, LabelSelector};
use knarr_watch::{NamespaceSet, StoredLabels};

use crate::encode::answer;
use crate::encode::object::ListMeta;
use crate::machinery::Machinery;
use crate::registry::{INDEXED_FIELD, KindEntry};
use crate::request::{Options, Request, Response};
use crate::status::Status;
use crate::verbs::continue_token::ContinueToken;
use crate::write::body;

const LIST_TOO_OLD: &str = "The resourceVersion for the provided list is too old.";
const CONTINUE_TOO_OLD: &str = "The provided continue parameter is too old to display a consistent list result. You can start a \
                                new list without the continue parameter, or use the continue token in this response to retrieve \
                                the remainder of the results. Continuing with the provided token results in an inconsistent list \
                                - objects that were created, modified, or deleted between the time the first chunk was returned \
                                and now may show up in the list.";

pub(crate) async fn get(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    let wanted = parse_revision(&request.options.resource_version)
        .map_err(|why| Status::bad_request(format!("invalid resource version: {why}")))?;
    machinery.wait_for_revision(request.options.min_revision(wanted)).await?;
    let entry = &request.kind;
    let record = machinery
        .get_record(&entry.key(&request.namespace, &request.name))?
        .ok_or_else(|| Status::not_found(entry.name(), &request.name))?;
    let stored = machinery.to_request_version(request, record.value.clone()).await?;
    answer::object_response(machinery, request, 200, &stored, record.mod_revision, Vec::new())
}

/// Parses a resourceVersion; the empty string is 0. The error has Go's message and names the field.
pub(crate) fn parse_revision(text: &str) -> Result<u64, String> {
    if text.is_empty() {
        return Ok(0);
    }
    text.parse().map_err(|_| {
        let quoted = knarr_schema::error::quote(text);
        format!("resourceVersion: Invalid value: {quoted}: strconv.ParseUint: parsing {quoted}: invalid syntax")
    })
}

/// The selection of a list, a watch or a deletecollection. By default it selects everything.
#[derive(Default)]
pub(crate) struct Selection {
    pub labels: LabelSelector,
    pub fields: FieldSelector,
    /// The name from the path or from `metadata.name=x`.
    pub name: Option<String>,
    /// The path's namespace, or the one in `metadata.namespace=x`.
    pub namespace: String,
    pub namespaces: Option<NamespaceSet>,
}

impl Selection {
    /// Parses a request's selectors. Errors: 400 for an invalid selector or an unsupported field.
    pub fn parse(request: &Request) -> Result<Self, Status> {
        let options = &request.options;
        let labels =
            LabelSelector::parse(&options.label_selector).map_err(|error| Status::bad_request(error.to_string()))?;
        let fields =
            FieldSelector::parse(&options.field_selector).map_err(|error| Status::bad_request(error.to_string()))?;
        check_fields(&request.kind, &fields)?;
        let fields = match &request.kind.compiled.storage {
            Some(_) => fields.rename_fields(|field| KindEntry::selector_to_stored(&request.kind.compiled, field)),
            None => fields,
        };
        let mut name = fields.required_value("metadata.name").map(str::to_owned);
        if !request.name.is_empty() {
            if name.as_deref().is_some_and(|selected| selected != request.name) {
                return Err(Status::bad_request("fieldSelector metadata.name doesn't match requested name"));
            }
            name = Some(request.name.to_string());
        }
        let namespace = match fields.required_value("metadata.namespace") {
            Some(namespace) if request.namespace.is_empty() => namespace.to_owned(),
            _ => request.namespace.to_string(),
        };
        Ok(Self { labels, fields, name, namespace, namespaces: parse_namespaces(request)? })
    }

    /// Moves the label and field selectors into a new selection, leaving the name and namespace.
    pub fn take_selectors(&mut self) -> Self {
        Self { labels: std::mem::take(&mut self.labels), fields: std::mem::take(&mut self.fields), ..Self::default() }
    }

    pub fn selects_all(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything() && self.namespaces.is_none()
    }

    /// Whether the selectors are too slow to evaluate while the store's lock is held.
    fn is_expensive(&self) -> bool {
        let labels = self.labels.requirements().iter().map(|term| term.values.len().max(1));
        labels.sum::<usize>() + self.fields.terms().len() > 64
    }

    pub fn matches(&self, entry: &KindEntry, key: &[u8], record: &Record) -> bool {
        if self.selects_all() {
            return true;
        }
        let (namespace, name) = entry.split_key(key);
        if self.namespaces.as_ref().is_some_and(|namespaces| !namespaces.contains(namespace)) {
            return false;
        }
        let Some(object) = StoredLabels::of(record) else { return false };
        self.labels.matches(&object)
            && self.fields.matches(|field| {
                Some(match field {
                    "metadata.name" => name.into(),
                    "metadata.namespace" => namespace.into(),
                    field => object.stored.selectable_value(field),
                })
            })
    }
}

fn parse_namespaces(request: &Request) -> Result<Option<NamespaceSet>, Status> {
    let text = &request.options.namespaces;
    if text.is_empty() {
        return Ok(None);
    }
    if !request.kind.compiled.namespaced {
        return Err(Status::bad_request("namespaces is supported only for kinds that have a namespace"));
    }
    NamespaceSet::parse(text).map(Some).map_err(|why| Status::bad_request(format!("namespaces: {why}")))
}

fn check_fields(entry: &KindEntry, fields: &FieldSelector) -> Result<(), Status> {
    let is_metadata = |field: &str| field == "metadata.name" || field == "metadata.namespace";
    let own = || entry.compiled.selectable_names().filter(|field| !is_metadata(field));
    for term in fields.terms() {
        if is_metadata(&term.field) || own().any(|field| *field == term.field) {
            continue;
        }
        // Match Kubernetes, whose message differs for built-in kinds that have no selectable fields.
        return Err(Status::bad_request(if entry.compiled.custom.is_some() || own().next().is_some() {
            format!("field label not supported: {}", term.field)
        } else {
            let field = knarr_schema::error::quote(&term.field);
            format!("{field} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")
        }));
    }
    Ok(())
}

/// Validates the options of a list or a watch, like apimachinery's `ValidateListOptions`.
pub(crate) fn check_options(options: &Options, watch: bool) -> Result<(), Status> {
    let mut errors = Vec::new();
    let matching = options.resource_version_match.as_str();
    let revision = options.resource_version.as_str();
    let at = "resourceVersionMatch";
    let forbid_match = |why: &str| FieldError::forbidden(at, why);
    if watch {
        match options.send_initial_events {
            None => {
                if !matching.is_empty() {
                    errors.push(forbid_match(
                        "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                    ));
                }
            }
            Some(_) => {
                if matching != "NotOlderThan" {
                    errors
                        .push(forbid_match("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"));
                }
                if !options.continue_token.is_empty() {
                    errors.push(FieldError::forbidden("continue", "continue is forbidden for watch"));
                }
            }
        }
        if !matching.is_empty() && matching != "NotOlderThan" {
            errors.push(FieldError::not_supported(at, matching, &["NotOlderThan"]));
        }
    } else {
        if !matching.is_empty() {
            if revision.is_empty() {
                errors.push(forbid_match("resourceVersionMatch is forbidden unless resourceVersion is provided"));
            }
            if !options.continue_token.is_empty() {
                errors.push(forbid_match("resourceVersionMatch is forbidden when continue is provided"));
            }
            if matching != "Exact" && matching != "NotOlderThan" {
                errors.push(FieldError::not_supported(at, matching, &["Exact", "NotOlderThan", ""]));
            }
            if matching == "Exact" && revision == "0" {
                errors.push(forbid_match("resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\""));
            }
        }
        if options.send_initial_events.is_some() {
            errors.push(FieldError::forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
        }
    }
    if errors.is_empty() {
        Ok(())
    } else {
        Err(Status::invalid("meta.k8s.io", "ListOptions", "", body::to_causes(&errors)))
    }
}

/// A page of a list.
pub(crate) struct ListPage {
    pub records: Vec<(Bytes, HeldRecord)>,
    pub meta: ListMeta,
}

pub(crate) async fn list(machinery: &Machinery, request: &Request) -> Result<Response, Status> {
    check_options(&request.options, false)?;
    let selection = Selection::parse(request)?;
    if request.kind.custom_kind_with_webhook().is_some() {
        let listed = read_page(machinery, request, &selection).await?;
        return answer::list_response(machinery, request, &listed.records, &listed.meta);
    }
    let plan = plan_list(machinery, request, &selection).await?;
    if let Some(mut items) = answer::JsonListWriter::for_request(request) {
        let everything = selection.selects_all() && plan.at.is_none() && plan.limit == 0 && plan.only.is_none();
        if everything && items.has_full_objects() {
            let (parts, range) = ((&*machinery.store, &*machinery.hub), (&plan.from, &plan.to));
            if let Some((kept, revision)) =
                machinery.lists.items(parts, &request.kind, range, machinery.now_seconds())?
            {
                return Ok(items.finish_with(&ListMeta { revision, ..ListMeta::default() }, kept));
            }
        }
        let meta =
            visit_selected(machinery, &request.kind, &selection, &plan, &mut |_, record| items.push(&record.read()))?;
        return Ok(items.finish(&meta));
    }
    let listed = collect_page(machinery, &request.kind, &selection, &plan)?;
    answer::list_response(machinery, request, &listed.records, &listed.meta)
}

/// Reads the selected objects of a list: one page if there is a limit.
pub(crate) async fn read_page(
    machinery: &Machinery,
    request: &Request,
    selection: &Selection,
) -> Result<ListPage, Status> {
    let plan = plan_list(machinery, request, selection).await?;
    let entry = &request.kind;
    if entry.custom_kind_with_webhook().is_none() {
        return collect_page(machinery, entry, selection, &plan);
    }
    // Labels and fields may differ between versions, so objects are selected after their conversion. A page with a selector
    // may thus have fewer objects than its limit.
    let mut listed = collect_page(machinery, entry, &Selection::default(), &plan)?;
    if let Some(name) = &selection.name {
        listed.records.retain(|(key, _)| entry.split_key(key).1 == name);
    }
    machinery.all_to_request_version(request, &mut listed.records).await?;
    if !selection.selects_all() {
        listed.records.retain(|(key, record)| selection.matches(entry, key, &record.read()));
        listed.meta.remaining = None;
    }
    Ok(listed)
}

/// Where a list starts, and at which revision it reads.
struct ListPlan {
    from: Bytes,
    to: Bytes,
    at: Option<Revision>,
    /// The oldest revision that the client accepts.
    at_least: Revision,
    limit: usize,
    /// The object's key, if the list selects a single object by name.
    only: Option<Bytes>,
    continued: Option<ContinueToken>,
}

async fn plan_list(machinery: &Machinery, request: &Request, selection: &Selection) -> Result<ListPlan, Status> {
    let options = &request.options;
    let wanted = parse_revision(&options.resource_version)
        .map_err(|why| Status::bad_request(format!("invalid resource version: {why}")))?;
    let limit = usize::try_from(options.limit).unwrap_or(0);
    let entry = &*request.kind;
    let (mut from, to) = entry.range(&selection.namespace);
    let at;
    let mut continued = None;
    if !options.continue_token.is_empty() {
        let token = ContinueToken::decode(&options.continue_token)?;
        if !matches!(options.resource_version.as_str(), "" | "0") {
            return Err(Status::bad_request("specifying resource version is not allowed when using continue"));
        }
        let start = entry.absolute_key(&token.start);
        // Reject a token that points outside this list, such as into another namespace.
        if start < from || (!to.is_empty() && start >= to) {
            return Err(Status::bad_request("invalid continue token: the key is not within the list"));
        }
        from = start;
        at = u64::try_from(token.revision).ok().map(Revision);
        // Wait for the token's revision: the previous page may come from a member that is further ahead.
        machinery.wait_for_revision(at.map(|at| at.0)).await?;
        continued = Some(token);
    } else {
        machinery.wait_for_revision(options.min_revision(wanted)).await?;
        let exact = options.resource_version_match == "Exact"
            || (options.resource_version_match.is_empty() && limit > 0 && wanted > 0);
        at = exact.then_some(Revision(wanted));
    }
    let named = !(selection.namespace.is_empty() && entry.compiled.namespaced);
    let only = selection.name.as_ref().filter(|_| named).map(|name| entry.key(&selection.namespace, name));
    Ok(ListPlan { from, to, at, at_least: Revision(wanted), limit, only, continued })
}

fn collect_page(
    machinery: &Machinery,
    entry: &KindEntry,
    selection: &Selection,
    plan: &ListPlan,
) -> Result<ListPage, Status> {
    let mut records = Vec::new();
    let meta = visit_selected(machinery, entry, selection, plan, &mut |key, record| {
        records.push((key.clone(), record.clone()));
        Ok(())
    })?;
    Ok(ListPage { records, meta })
}

/// Receives each selected record. It must do no more than copy the record, because writers may be waiting for the
/// store's lock.
type Visitor<'a> = dyn FnMut(&Bytes, &HeldRecord) -> Result<(), Status> + 'a;

fn visit_selected(
    machinery: &Machinery,
    entry: &KindEntry,
    selection: &Selection,
    plan: &ListPlan,
    take: &mut Visitor<'_>,
) -> Result<ListMeta, Status> {
    let store = &machinery.store;
    if let Some(key) = &plan.only {
        let revision = plan.at.unwrap_or_else(|| store.revision(KeySpace::Cluster));
        let record = store.get(KeySpace::Cluster, key, Some(revision));
        let record = record.map_err(|error| read_error_status(machinery, entry, plan, &error))?;
        if let Some(record) = record.filter(|record| selection.matches(entry, key, record)) {
            take(key, &record.into())?;
        }
        return Ok(ListMeta { revision, ..ListMeta::default() });
    }
    if let Some(revision) = read_by_index(machinery, entry, selection, plan, take)? {
        return Ok(ListMeta { revision, ..ListMeta::default() });
    }
    let all = selection.selects_all();
    let (mut taken, mut more, mut last, mut failed) = (0, false, None, Ok(()));
    let mut select = |key: &Bytes, record: &HeldRecord| {
        if plan.limit > 0 && taken == plan.limit {
            more = true;
            return false;
        }
        if !all && !selection.matches(entry, key, &record.read()) {
            return true;
        }
        taken += 1;
        if taken == plan.limit {
            last = Some(key.clone());
        }
        failed = take(key, record);
        failed.is_ok()
    };
    let visited = if selection.is_expensive() {
        let mut records = Vec::new();
        let visited = store.visit_held(KeySpace::Cluster, &plan.from, &plan.to, plan.at, &mut |key, record| {
            records.push((key.clone(), record.clone()));
            true
        });
        for (key, record) in &records {
            if !select(key, record) {
                break;
            }
        }
        visited
    } else {
        store.visit_held(KeySpace::Cluster, &plan.from, &plan.to, plan.at, &mut select)
    };
    let revision = visited.map_err(|error| read_error_status(machinery, entry, plan, &error))?;
    failed?;
    let mut meta = ListMeta { revision, ..ListMeta::default() };
    if let (true, Some(last)) = (more, last) {
        // Count the objects only for the first page, and carry the count in the token. A list with selectors has no
        // count, as in Kubernetes.
        let of_range = || store.count(KeySpace::Cluster, &plan.from, &plan.to, Some(revision)).ok();
        let carried = plan.continued.as_ref().and_then(|token| token.left);
        let total = if all { carried.or_else(|| of_range().and_then(|count| i64::try_from(count).ok())) } else { None };
        let left = total.map(|total| total.saturating_sub(taken as i64)).filter(|left| *left > 0);
        let start = format!("{}\0", entry.relative_key(&last));
        meta.continue_token = ContinueToken { revision: revision.0 as i64, start, left }.encode();
        meta.remaining = left;
    }
    Ok(meta)
}

/// Reads a list through the `spec.nodeName` index, to avoid scanning all pods. Returns None, without reading anything,
/// if the index cannot serve this list.
fn read_by_index(
    machinery: &Machinery,
    entry: &KindEntry,
    selection: &Selection,
    plan: &ListPlan,
    take: &mut Visitor<'_>,
) -> Result<Option<Revision>, Status> {
    // An empty value cannot use the index, which omits objects without a node.
    let value = selection.fields.required_value(INDEXED_FIELD).filter(|value| !value.is_empty());
    let (Some(value), None, None) = (value, &plan.at, &plan.continued) else {
        return Ok(None);
    };
    let Some((revision, mut keys)) = machinery.hub.lookup_index(entry.resource, INDEXED_FIELD, value, plan.at_least)
    else {
        return Ok(None);
    };
    keys.retain(|key| *key >= plan.from && (plan.to.is_empty() || *key < plan.to));
    if plan.limit > 0 && keys.len() > plan.limit {
        return Ok(None);
    }
    for key in keys {
        let record = machinery.store.get_held(KeySpace::Cluster, &key, Some(revision));
        let record = record.map_err(|error| read_error_status(machinery, entry, plan, &error))?;
        if let Some(record) = record.filter(|record| selection.matches(entry, &key, &record.read())) {
            take(&key, &record)?;
        }
    }
    Ok(Some(revision))
}

/// Converts a store error to a Status. If a paged list's revision was compacted, adds a token to continue.
fn read_error_status(machinery: &Machinery, entry: &KindEntry, plan: &ListPlan, error: &StoreError) -> Status {
    match (error, &plan.continued) {
        (StoreError::Compacted { .. }, Some(_)) => {
            let mut status = Status::expired(CONTINUE_TOO_OLD);
            let start = entry.relative_key(&plan.from);
            status.continue_token = ContinueToken { revision: -1, start, left: None }.encode();
            status
        }
        (StoreError::Compacted { .. }, None) => Status::expired(LIST_TOO_OLD),
        (error, _) => machinery.store_error_status(error),
    }
}
