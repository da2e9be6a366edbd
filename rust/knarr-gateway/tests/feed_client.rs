//! Goal: knarr-client's feed hides broken streams, reports lasting failures, and repairs drift. Method: a master whose
//! frames the test writes. The tests are here because this crate has the test PKI.

#![allow(clippy::expect_used, clippy::unwrap_used)]

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use knarr_client::{Client, Config, Error, Feed, Update};
use knarr_feed::{Command, Cursor, DigestKey, Frame, FrameReader, Kind, Log, Row, Step, Table};
use knarr_value::value;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsAcceptor;

use crate::feed::{CONFIG_MAPS, names, next};
use crate::support::Pki;

/// One request at the scripted master. Dropping it ends the response.
struct Stream {
    /// The number of its connection.
    connection: usize,
    request: Request<Incoming>,
    reader: FrameReader,
    code: Option<oneshot::Sender<u16>>,
    body: mpsc::UnboundedSender<Bytes>,
}

impl Stream {
    fn respond(&mut self, code: u16) {
        self.code.take().into_iter().for_each(|sender| _ = sender.send(code));
    }

    fn send(&mut self, frames: &[Frame]) {
        self.respond(200);
        let mut out = Vec::new();
        frames.iter().for_each(|frame| frame.write(&mut out));
        self.body.send(out.into()).expect("the client reads");
    }

    /// The number and revision of the next subscription.
    async fn subscription(&mut self) -> (u32, u64) {
        loop {
            match self.reader.next_command().expect("a valid command") {
                Some(Command::Subscribe { id, revision, .. }) => return (id, revision),
                Some(Command::Unsubscribe { .. }) => {}
                None => self.reader.push(&self.request.body_mut().frame().await.unwrap().unwrap().into_data().unwrap()),
            }
        }
    }
}

fn acceptor(pki: &Pki) -> TlsAcceptor {
    let pair = pki.server();
    let chain = vec![CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(knarr_tls::crypto_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config = builder.with_single_cert(chain, key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Arc::new(config).into()
}

async fn scripted_master() -> (Feed, mpsc::UnboundedReceiver<Stream>) {
    let (pki, listener) = (Pki::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let servers = vec![format!("https://{}", listener.local_addr().unwrap())];
    let (acceptor, (streams, accepted)) = (acceptor(&pki), mpsc::unbounded_channel());
    tokio::spawn(async move {
        for connection in 0..usize::MAX {
            let io = TokioIo::new(acceptor.accept(listener.accept().await.unwrap().0).await.unwrap());
            let streams = streams.clone();
            let service = service_fn(move |request| {
                let ((code, chosen), (body, mut written)) = (oneshot::channel(), mpsc::unbounded_channel());
                let _ = streams.send(Stream {
                    connection,
                    request,
                    reader: FrameReader::default(),
                    code: Some(code),
                    body,
                });
                let frame = |bytes| Ok::<_, Infallible>(http_body::Frame::data(bytes));
                let frames =
                    futures_util::stream::poll_fn(move |cx| written.poll_recv(cx).map(|bytes| bytes.map(frame)));
                async move { Response::builder().status(chosen.await.unwrap_or(500)).body(StreamBody::new(frames)) }
            });
            tokio::spawn(hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(io, service));
        }
    });
    (Feed::new(Client::new(&Config { servers, ca: pki.ca.into(), ..Config::default() }).unwrap()), accepted)
}

fn event(id: u32, revision: u64, name: &str) -> Frame {
    Frame::Message { id, revision, data: format!("{{\"object\":{{\"metadata\":{{\"name\":\"{name}\"}}}}}}\n").into() }
}

#[tokio::test]
async fn one_request_resumes_all_subscriptions_and_a_partial_event_is_dropped() {
    let (feed, mut streams) = scripted_master().await;
    let [mut busy, idle, unopened] = [5, 6, 7].map(|revision| feed.subscribe(CONFIG_MAPS, revision, &[]).unwrap());
    let mut stream = streams.recv().await.unwrap();
    let ids = [stream.subscription().await.0, stream.subscription().await.0];
    stream.send(&ids.map(|id| Frame::Opened { id }));
    stream.send(&[Frame::Progress { revision: 20, period_ms: 600_000 }, event(ids[0], 25, "whole")]);
    stream.send(&[Frame::Piece { id: ids[0], data: "{\"object\"".into() }]);
    assert!(matches!(next(&mut busy).await, Ok(Update::Opened)));
    drop(stream);

    let mut stream = streams.recv().await.unwrap();
    let resumed = [stream.subscription().await, stream.subscription().await, stream.subscription().await];
    assert_eq!(
        (stream.request.uri().query(), resumed.map(|(_, revision)| revision)),
        (Some("revision=25"), [25, 20, 7])
    );
    assert_eq!([&busy, &idle, &unopened].map(|each| each.revision()), [20, 20, 7]);
    stream.send(&[Frame::Opened { id: resumed[0].0 }, event(resumed[0].0, 30, "next")]);
    assert_eq!(names(&mut busy, 2).await, ["whole", "next"]);
}

#[tokio::test]
async fn frames_of_a_dropped_subscription_do_not_reach_its_successor() {
    let (feed, mut streams) = scripted_master().await;
    let first = feed.subscribe(CONFIG_MAPS, 5, &[]).unwrap();
    let mut stream = streams.recv().await.unwrap();
    let (old, _) = stream.subscription().await;
    drop(first);
    let mut second = feed.subscribe(CONFIG_MAPS, 5, &[]).unwrap();
    let (new, _) = stream.subscription().await;
    stream.send(&[Frame::Opened { id: old }, event(old, 6, "old"), Frame::Opened { id: new }, event(new, 7, "new")]);
    assert!(matches!(next(&mut second).await, Ok(Update::Opened)));
    assert_eq!(names(&mut second, 1).await, ["new"]);
}

#[tokio::test]
async fn a_missed_heartbeat_takes_a_new_connection() {
    let (feed, mut streams) = scripted_master().await;
    let _subscription = feed.subscribe(CONFIG_MAPS, 5, &[]).unwrap();
    let mut silent = streams.recv().await.unwrap();
    silent.send(&[Frame::Progress { revision: 0, period_ms: 10 }]);
    assert_eq!(streams.recv().await.unwrap().connection, silent.connection + 1);
}

#[tokio::test]
async fn a_master_without_a_feed_must_be_upgraded() {
    let (feed, mut streams) = scripted_master().await;
    let mut subscription = feed.subscribe(CONFIG_MAPS, 5, &[]).unwrap();
    for code in [403, 404] {
        streams.recv().await.unwrap().respond(code);
        let Ok(Update::Interrupted(error)) = next(&mut subscription).await else { panic!("no failure") };
        assert!(matches!(error, Error::Refused { code: refused, .. } if refused == code));
        assert!(error.to_string().contains("upgrade the masters first"), "{error}");
    }
}

#[tokio::test]
async fn a_replica_that_has_drifted_takes_a_snapshot_and_counts_it() {
    let (feed, mut streams) = scripted_master().await;
    let mut nodes = feed.replicate(Kind::Nodes, &[]).unwrap();
    let mut stream = streams.recv().await.unwrap();
    let row = |name| Row::new(Kind::Nodes, "", name, 1, Some(&value!({})));
    let mut table = Table::new(Kind::Nodes, DigestKey([1, 2]));
    let serve = |stream: &mut Stream, id, log: &Log, cursor: &mut Cursor| {
        while let Step::Send { revision, message } = cursor.next(log, log.revision()) {
            stream.send(&[Frame::Message { id, revision, data: message }]);
        }
    };
    table.load(row("a"));
    let (mut log, mut cursor, (id, _)) = (Log::new(&table, 5), Cursor::new(0), stream.subscription().await);
    log.set_snapshot(table.snapshot(5));
    stream.send(&[Frame::Opened { id }]);
    serve(&mut stream, id, &log, &mut cursor);
    assert!(matches!(next(&mut nodes).await, Ok(Update::Opened)));
    assert_eq!(names(&mut nodes, 1).await, ["a"]);

    table.load(row("lost")); // a change that no tick has
    table.apply(row("b"));
    log.push(table.end_tick(7));
    serve(&mut stream, id, &log, &mut cursor);
    assert!(matches!(next(&mut nodes).await, Ok(Update::Interrupted(Error::Broken(_)))));
    let (id, revision) = stream.subscription().await;
    log.set_snapshot(table.snapshot(7));
    stream.send(&[Frame::Opened { id }]);
    serve(&mut stream, id, &log, &mut Cursor::new(revision));
    while !matches!(next(&mut nodes).await, Ok(Update::Opened)) {}
    assert_eq!(names(&mut nodes, 2).await, ["b", "lost"]);
    let mut metrics = String::new();
    knarr_client::write_metrics(&mut metrics);
    assert!(metrics.contains("knarr_feed_reloads_total{resource=\"nodes\",reason=\"drift\"} 1\n"), "{metrics}");
}
