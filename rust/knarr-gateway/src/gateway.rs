//! [`Gateway`]: its parts and settings. `serve` shows how a request is handled.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use knarr_authz::{Attributes, Authorizer, Objects};
use knarr_base::{BoxFuture, Clock, User};
use knarr_machinery::{Api, Machinery, Request, Response, Status};
use knarr_metrics::write_sample;
use knarr_store::{KeySpace, StoreError};
use knarr_value::{FieldSelector, Value, stored};
use tokio::sync::watch;

use crate::aggregator::Aggregator;
use crate::audit::{self, Auditor};
use crate::authn::oidc::OidcAuthenticator;
use crate::authn::token::{Signer, TokenVerifier};
use crate::authz::access;
use crate::authz::epochs::Epochs;
use crate::authz::escalation::EscalationGuard;
use crate::authz::feed::AuthzFeed;
use crate::cold::ColdRoutes;
use crate::conn::listen;
use crate::conn::tls::ServerTls;
use crate::definitions::DefinitionTracker;
use crate::feed::metrics::FeedMetrics;
use crate::feed::tables::Tables;
use crate::flow::{FlowControl, FlowLimits};
use crate::health::Health;
use crate::holds::Holds;
use crate::limits::clients::ClientLimiter;
use crate::limits::offload::OffloadPool;
use crate::limits::response_budget::ResponseBudget;
use crate::long_polls::LongPolls;
use crate::metrics::{Metrics, write_header};
use crate::proxy::kubelet::KubeletClient;
use crate::statics::StaticDocuments;
use crate::webhooks::WebhookClient;
use crate::wire::body::WatchMetrics;

/// The configuration of a server.
pub struct Config {
    /// The `iss` claim of the server's tokens.
    pub issuer: String,
    /// Other issuers whose tokens are still accepted.
    pub older_issuers: Vec<String>,
    pub audiences: Vec<String>,
    pub signer: Signer,
    /// Public points (65 bytes) of older signing keys whose tokens are still accepted.
    pub older_keys: Vec<Vec<u8>>,
    /// The connection to kubelets.
    pub kubelets: KubeletClient,
    pub flow: FlowLimits,
    /// Anybody may request these paths and the paths below them. On all other paths, anonymous users get 401.
    pub anonymous_paths: Vec<String>,
    /// The maximum size of a request's body, in bytes.
    pub body_bytes_max: usize,
    /// Time limit of a request that is not a watch, log or stream.
    pub request_timeout: Duration,
}

/// The default limit of a request body: 3 MiB, as in kube-apiserver.
pub const BODY_BYTES_MAX: usize = 3 << 20;
/// Like kube-apiserver's `--request-timeout`.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How long running requests may continue when the server stops.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The only object that anonymous users may read. It holds the CA and its signatures, which a kubelet needs to join.
const CLUSTER_INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";

/// Health, version and the CA: everything that anonymous users may read.
pub fn anonymous_paths() -> Vec<String> {
    ["/healthz", "/livez", "/readyz", "/version", "/ca.crt", CLUSTER_INFO].map(str::to_owned).to_vec()
}

/// The server could not be set up.
#[derive(Debug, thiserror::Error)]
#[error("reading roles and pods: {0}")]
pub struct SetupError(#[from] StoreError);

/// The HTTP front end of the API server. All connections share it, and its tables can change while it serves.
pub struct Gateway {
    pub machinery: Arc<Machinery>,
    pub authorizer: Arc<Authorizer>,
    pub tokens: TokenVerifier,
    /// Signs ServiceAccount tokens. Replaced when the key is rotated.
    pub signer: ArcSwap<Signer>,
    pub login: OidcAuthenticator,
    pub metrics: Metrics,
    pub statics: StaticDocuments,
    pub cold: ColdRoutes,
    pub definitions: Arc<DefinitionTracker>,
    pub aggregator: Arc<Aggregator>,
    pub health: Health,
    pub holds: Arc<Holds>,
    pub(crate) flow: Arc<FlowControl>,
    pub(crate) polls: LongPolls,
    pub(crate) unread: ResponseBudget,
    pub(crate) clients: ClientLimiter,
    pub(crate) offload: Arc<OffloadPool>,
    pub(crate) watches: Arc<WatchMetrics>,
    pub(crate) feeds: Arc<FeedMetrics>,
    pub(crate) tables: Tables,
    pub(crate) epochs: Arc<Epochs>,
    /// The kubelet client. Replaced when its certificate is renewed.
    pub kubelets: ArcSwap<KubeletClient>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) audit: OnceLock<Arc<Auditor>>,
    pub(crate) anonymous_paths: Vec<String>,
    pub(crate) body_bytes_max: usize,
    pub(crate) request_timeout: Duration,
    pub(crate) request_ids: crate::audit::ids::RequestIds,
}

/// The stored objects, for the node authorizer.
struct NodeObjects(Arc<Machinery>);

impl Objects for NodeObjects {
    fn node_of_pod(&self, namespace: &str, name: &str) -> Option<String> {
        let key = format!("core/pods/{namespace}/{name}");
        let record = self.0.store().get(KeySpace::Cluster, key.as_bytes(), None).ok()??;
        Some(stored::decode(&record.value).ok()?.field("spec.nodeName")?.to_owned())
    }

    fn node_of_object(&self, group: &str, plural: &str, namespace: &str, name: &str) -> Option<String> {
        Some(self.0.read(group, plural, namespace, name)?.str_at(&["spec", "nodeName"]).to_owned())
    }

    fn pods_of_node(&self, node: &str) -> Vec<Value> {
        self.0.read_bound_to_node("", "pods", node)
    }

    fn claim_of_volume(&self, name: &str) -> Option<(String, String)> {
        let volume = self.0.read("", "persistentvolumes", "", name)?;
        let claim = volume.path(&["spec", "claimRef"])?;
        Some((claim.str_at(&["namespace"]).to_owned(), claim.str_at(&["name"]).to_owned()))
    }

    fn volume_of_claim(&self, namespace: &str, name: &str) -> Option<Value> {
        let claim = self.0.read("", "persistentvolumeclaims", namespace, name)?;
        self.0.read("", "persistentvolumes", "", claim.str_at(&["spec", "volumeName"]))
    }
}

impl Gateway {
    /// Creates the gateway, loads the authorization data from the store, and subscribes to changes.
    pub fn new(machinery: Arc<Machinery>, clock: Arc<dyn Clock>, config: Config) -> Result<Arc<Self>, SetupError> {
        let authorizer = Arc::new(Authorizer::new(Box::new(NodeObjects(machinery.clone()))));
        let epochs = AuthzFeed::start(machinery.store(), authorizer.clone())?;
        let feeds = Arc::<FeedMetrics>::default();
        let flow = FlowControl::new(config.flow, machinery.store())?;
        // Start the aggregator first, so that it sees each change before the waiters on `definitions` do.
        let aggregator = Aggregator::start(&**machinery.store())?;
        let definitions = DefinitionTracker::start(&**machinery.store());
        let holds = Arc::<Holds>::default();
        machinery.store().subscribe(holds.clone());
        let guard = EscalationGuard { authorizer: authorizer.clone(), machinery: Arc::downgrade(&machinery) };
        machinery.set_guard(Arc::new(guard));
        let mut keys = vec![config.signer.public_key()];
        keys.extend(config.older_keys);
        let login = OidcAuthenticator::new(config.audiences.clone(), clock.clone());
        let tokens = TokenVerifier::new(config.issuer, config.audiences, keys).with_older_issuers(config.older_issuers);
        tokens.revocations.sync_from_store(&**machinery.store())?;
        Ok(Arc::new(Self {
            login,
            clients: ClientLimiter::new(config.flow, authorizer.clone(), machinery.store().clone()),
            tables: Tables::new(machinery.clone(), feeds.clone()),
            feeds,
            epochs,
            definitions,
            aggregator,
            machinery,
            authorizer,
            tokens,
            signer: ArcSwap::from_pointee(config.signer),
            metrics: Metrics::default(),
            statics: StaticDocuments::default(),
            cold: ColdRoutes::default(),
            health: Health::default(),
            holds,
            flow: Arc::new(flow),
            polls: LongPolls::default(),
            unread: ResponseBudget::new(config.flow.unread_bytes, config.flow.wait, config.request_timeout),
            offload: Arc::new(OffloadPool::new()),
            watches: Arc::default(),
            kubelets: ArcSwap::from_pointee(config.kubelets),
            clock,
            audit: OnceLock::new(),
            anonymous_paths: config.anonymous_paths,
            body_bytes_max: config.body_bytes_max,
            request_timeout: config.request_timeout,
            request_ids: crate::audit::ids::RequestIds::default(),
        }))
    }

    /// Serves on `listener` until `stop` becomes true. Run it on a tokio runtime. This does not call
    /// `Machinery::tick`, which is left to the machinery's owner.
    pub fn serve(
        self: Arc<Self>,
        listener: std::net::TcpListener,
        tls: Arc<ServerTls>,
        stop: watch::Receiver<bool>,
    ) -> BoxFuture<std::io::Result<()>> {
        Box::pin(async move {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            self.machinery.set_webhooks(Arc::new(WebhookClient::new(&self.machinery)));
            let revocations = self.tokens.revocations.clone();
            let gateway = self.clone();
            let handler: listen::Handler =
                Arc::new(move |peer, request| Box::pin(gateway.clone().serve_request(peer, request)));
            let serving = listen::serve(listener, tls, revocations, handler, stop.clone(), STOP_GRACE);
            tokio::join!(biased; self.run_standby(stop), serving);
            Ok(())
        })
    }

    /// Seconds since the epoch.
    pub fn now(&self) -> i64 {
        self.clock.wall().0.div_euclid(1_000_000)
    }

    /// Checks whether `user` may do this. Errors: 403 with Kubernetes' message.
    pub fn authorize(&self, user: &User, attributes: &Attributes<'_>) -> Result<(), Status> {
        access::require_permission(&self.authorizer, user, attributes)
    }

    /// The text of /metrics.
    pub fn metrics_text(&self) -> String {
        use std::sync::atomic::Ordering::Relaxed;
        self.remove_unserved_series();
        let mut out = self.metrics.render();
        self.flow.write_metrics(&mut out);
        self.login.write_metrics(&mut out);
        self.holds.write_metrics(&mut out);
        self.feeds.write(&mut out);
        write_header(&mut out, "apiserver_longrunning_requests", "gauge", "Open watches.");
        write_sample(&mut out, "apiserver_longrunning_requests", "verb=\"WATCH\"", self.watches.open.load(Relaxed));
        let mut write = |name, kind, help, value: u64| {
            write_header(&mut out, name, kind, help);
            write_sample(&mut out, name, "", value);
        };
        write("apiserver_watch_events_total", "counter", "Watch frames sent.", self.watches.frames.load(Relaxed));
        let unread = self.unread.used_bytes() as u64;
        write("knarr_unread_answer_bytes", "gauge", "Bytes of large responses that clients have not read yet.", unread);
        let renewals = self.machinery.fast_renewal_count();
        write("knarr_renewals_total", "counter", "Updates that changed a time only, as those of Leases.", renewals);
        out
    }
}

/// Serves in-process requests, with the same authorization and flow control as for HTTP.
impl Api for Gateway {
    fn call(&self, request: Request) -> BoxFuture<Response> {
        let user = request.user.clone();
        let fields = FieldSelector::parse(&request.options.field_selector).unwrap_or_default();
        let target = access::target(&request, fields.required_value("spec.nodeName"));
        let attributes = Attributes { verb: request.verb.as_str(), target };
        let allowed = self.authorize(&user, &attributes);
        let verb = request.verb;
        let (mutating, long_running) = (verb.mutates(), verb == knarr_machinery::Verb::Watch);
        let asked = self.flow.request_seat(&user, &attributes, mutating, long_running);
        let machinery = self.machinery.clone();
        let trail = self.audit.get().and_then(|audit| audit.begin_call(&request, allowed.is_ok()));
        Box::pin(audit::run_audited(trail, async move {
            if let Err(status) = allowed {
                return error_response(&status);
            }
            match asked.acquire().await {
                Ok(_permit) => machinery.handle(request).await,
                Err(status) => error_response(&status),
            }
        }))
    }
}

fn error_response(status: &Status) -> Response {
    let retry_after = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    Response::Whole {
        code: status.code,
        content_type: "application/json",
        chunks: vec![status.to_json_line().into()],
        warnings: Vec::new(),
        retry_after,
    }
}
