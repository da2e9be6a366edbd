//! One connection to a master. It asks `/readyz` once, and then keeps the hold open.
//!
//! `/readyz` is asked again only if a request fails or takes long, or if there is no hold. A master of 0.6 has no
//! holds, and every master refuses them to a host without a valid certificate. Such a host asks anonymously.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode};
use knarr_standby::{Event, Notice, PATH, Readiness, Role};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{Shared, Target};
use crate::{ApiRequest, Client, Error, Stream};

/// The query tells a master that this client does not poll.
const READYZ: &str = "/readyz?once";
/// The time limit of a dial, with the wait behind other dials of this process.
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest and the longest pause between two checks of a master. It may ask for more than the shortest.
const CHECK_PAUSE_SECONDS: (u32, u32) = (1, 30);
/// The first and the longest pause before a refused hold is requested again.
const REFUSED_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// A notice names a few masters.
const LINE_BYTES_MAX: usize = 4 << 10;

pub struct Link {
    target: Target,
    hold: watch::Receiver<Option<(Role, u32)>>,
    suspected: Arc<Notify>,
    is_refused: AtomicBool,
    /// The host's credentials have not worked at this master, and no hold has been accepted since.
    is_anonymous: AtomicBool,
}

/// Why a link stops reading a hold that is still open.
enum Interruption {
    NewRole,
    NewCertificate,
}

fn get(path: String) -> ApiRequest {
    let any = HeaderValue::from_static("*/*");
    // No time limit, because a slow master must not look like a broken connection. Pings detect a dead one.
    let timeout = Duration::MAX;
    ApiRequest { method: Method::GET, path, body: Bytes::new(), content_type: any.clone(), accept: any, timeout }
}

fn parse_readiness(head: &Response<()>) -> Readiness {
    Readiness::parse(head.status().is_success(), |name| head.headers().get(name)?.to_str().ok())
}

/// Asks `/readyz` on a new connection.
pub(super) async fn check_anew(target: &Target) -> Result<Readiness, Error> {
    Ok(parse_readiness(&target.client.anonymous()?.request_head(&get(READYZ.to_owned())).await?))
}

fn is_about_credentials(error: &Error) -> bool {
    matches!(error, Error::Config(_) | Error::Credentials(_))
}

impl Link {
    pub(super) fn new(target: Target, hold: watch::Receiver<Option<(Role, u32)>>, suspected: Arc<Notify>) -> Self {
        Self { target, hold, suspected, is_refused: AtomicBool::new(false), is_anonymous: AtomicBool::new(false) }
    }

    /// Runs until the connection fails, or the pair drops the link.
    pub(super) async fn run(self, shared: &Shared) {
        let mut hold = self.hold.clone();
        let error = tokio::select! {
            Err(error) = self.keep_checking(shared) => error,
            Err(error) = self.keep_holding(shared) => error,
            _ = hold.wait_for(|_| false) => return,
        };
        shared.report_closed(self.target.link, &error);
    }

    async fn keep_checking(&self, shared: &Shared) -> Result<!, Error> {
        let mut anonymous = None;
        let late = |_| Error::timeout(&Method::GET, &format!("https://{}/readyz", self.target.address), DIAL_TIMEOUT);
        let mut readiness = timeout(DIAL_TIMEOUT, self.check(&mut anonymous)).await.map_err(late)??;
        loop {
            let seconds = readiness.poll_seconds.unwrap_or(0).clamp(CHECK_PAUSE_SECONDS.0, CHECK_PAUSE_SECONDS.1);
            shared.report_readiness(self.target.link, readiness);
            sleep(Duration::from_secs(CHECK_PAUSE_SECONDS.0.into())).await;
            let rest = Duration::from_secs((seconds - CHECK_PAUSE_SECONDS.0).into());
            tokio::select! {
                () = self.suspected.notified() => {}
                () = sleep(rest), if self.is_refused.load(Ordering::Relaxed) => {}
            }
            let mut checking = std::pin::pin!(self.check(&mut anonymous));
            readiness = match timeout(shared.silence, &mut checking).await {
                Ok(checked) => checked?,
                Err(_) => {
                    shared.report(self.target.link, Event::Silent);
                    checking.await?
                }
            };
        }
    }

    /// Asks `/readyz`. `anonymous` keeps the connection that is used while the host's credentials do not work.
    async fn check(&self, anonymous: &mut Option<Client>) -> Result<Readiness, Error> {
        let request = get(READYZ.to_owned());
        anonymous.take_if(|_| !self.is_anonymous.load(Ordering::Relaxed));
        let mut response = anonymous.as_ref().unwrap_or(&self.target.client).request_head(&request).await;
        let is_rejected = match &response {
            Ok(head) => head.status() == StatusCode::UNAUTHORIZED,
            // A master closes the connections of a revoked certificate.
            Err(error) => is_about_credentials(error) || matches!(error, Error::Broken(_)),
        };
        if is_rejected && anonymous.is_none() {
            self.is_anonymous.store(true, Ordering::Relaxed);
            response = anonymous.insert(self.target.client.anonymous()?).request_head(&request).await;
        }
        response.map(|head| parse_readiness(&head))
    }

    async fn keep_holding(&self, shared: &Shared) -> Result<!, Error> {
        let mut wanted = self.hold.clone();
        let mut pause = REFUSED_PAUSE.0;
        // The old hold stays open until the new one is, so that the master keeps what it knows of this node.
        let mut open: Option<Stream> = None;
        loop {
            let hold = wanted.wait_for(Option::is_some).await.ok().and_then(|hold| *hold);
            let Some((role, _)) = hold else { return std::future::pending().await };
            match self.target.client.stream(&get(format!("{PATH}?{}", role.to_query()))).await {
                Ok(Ok(stream)) => {
                    pause = REFUSED_PAUSE.0;
                    self.is_refused.store(false, Ordering::Relaxed);
                    self.is_anonymous.store(false, Ordering::Relaxed);
                    if let Interruption::NewCertificate = self.read(shared, open.insert(stream), &mut wanted).await? {
                        self.suspected.notify_one();
                    }
                }
                Err(error) if !is_about_credentials(&error) && !self.is_anonymous.load(Ordering::Relaxed) => {
                    return Err(error);
                }
                Ok(Err(_)) | Err(_) => {
                    open = None;
                    self.is_refused.store(true, Ordering::Relaxed);
                    shared.report(self.target.link, Event::Refused);
                    self.suspected.notify_one();
                    sleep(pause).await;
                    pause = (pause * 2).min(REFUSED_PAUSE.1);
                }
            }
        }
    }

    /// Reports the notices of a hold. Errors: the hold has ended.
    async fn read(
        &self,
        shared: &Shared,
        stream: &mut Stream,
        wanted: &mut watch::Receiver<Option<(Role, u32)>>,
    ) -> Result<Interruption, Error> {
        let client = &self.target.client;
        let broken = |why: &str| Error::Broken(format!("https://{}: {why}", self.target.address));
        let (certificate, mut connections) = (client.certificate_generation(), client.watch_opened_connections());
        let mut unread = Vec::new();
        loop {
            let next = tokio::select! {
                biased;
                Ok(()) = wanted.changed() => return Ok(Interruption::NewRole),
                next = stream.next() => next,
                Ok(()) = connections.changed() => {
                    // Requests use a new connection after a renewal. The hold follows, so that the old one can close.
                    if client.certificate_generation() != certificate {
                        return Ok(Interruption::NewCertificate);
                    }
                    if shared.group_with_predecessors().is_some() {
                        self.suspected.notify_one();
                    }
                    continue;
                }
            };
            match next {
                Ok(Some(chunk)) => unread.extend_from_slice(&chunk),
                Ok(None) => return Err(broken("the master has closed the connection")),
                // A master sends nothing while nothing changes.
                Err(Error::Timeout(_)) => {}
                Err(error) => return Err(error),
            }
            while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                match std::str::from_utf8(&unread[..end]).ok().and_then(Notice::parse) {
                    Some(Notice::Status(status)) => shared.report(self.target.link, Event::Told(status)),
                    Some(Notice::Call) => shared.report(self.target.link, Event::Called),
                    None => {}
                }
                unread.drain(..=end);
            }
            if unread.len() > LINE_BYTES_MAX {
                return Err(broken("the master has sent a line that is too long"));
            }
        }
    }
}
