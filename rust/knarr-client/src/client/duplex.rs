//! A request whose body is written while its response is read. It needs HTTP/2, and is never retried.

use std::convert::Infallible;
use std::time::Instant;

use bytes::Bytes;
use http::Response;
use http_body_util::BodyExt;
use http_body_util::combinators::BoxBody;
use hyper::body::Incoming;

use super::{ApiRequest, Client};
use crate::dial::Body;
use crate::pool::{Origin, PooledConnection, StreamSlot};
use crate::{Error, metrics};

/// The response of an accepted request.
pub struct Duplex {
    pub body: Incoming,
    origin: Origin,
    _slot: StreamSlot,
}

impl Client {
    /// Sends `call` with a streamed body. Errors: there was no response, or [`Error::Refused`] for one that is not 200.
    pub(crate) async fn open_duplex(
        &self,
        call: &ApiRequest,
        body: BoxBody<Bytes, Infallible>,
    ) -> Result<Duplex, Error> {
        let (pool, credentials) = (&self.inner.pool, &self.inner.credentials);
        let login = credentials.header().await?;
        let began = Instant::now();
        let record =
            |server: usize, status| metrics::record(&call.method, &pool.servers[server], status, began.elapsed());
        let connection = pool.acquire().await.inspect_err(|_| record(0, None))?;
        let PooledConnection::Http2 { mut sender, slot, server } = connection else {
            return Err(Error::Config(format!("{}: the server does not offer HTTP/2", call.path)));
        };
        let origin = pool.current_origin();
        let request = self.build_request(call, &pool.servers[server], login, true)?.map(|_| Body::Right(body));
        let exchange = async {
            let sent = sender.send_request(request).await;
            record(server, sent.as_ref().ok().map(Response::status));
            let (head, body) = sent?.into_parts();
            match head.status.as_u16() {
                200 => Ok(Ok(body)),
                code => Ok(Err((code, body.collect().await?.to_bytes()))),
            }
        };
        match tokio::time::timeout(call.timeout, exchange).await {
            Ok(Ok(Ok(body))) => Ok(Duplex { body, origin, _slot: slot }),
            Ok(Ok(Err((code, body)))) => {
                match code {
                    401 => _ = credentials.invalidate(),
                    503 => pool.fail_over_from(server),
                    _ => {}
                }
                Err(Error::Refused { code, body: body.into() })
            }
            Ok(Err(error)) => Err(Error::broken(&http::Method::GET, &call.path, &error)),
            Err(_) => {
                self.abandon_origin(origin);
                Err(Error::timeout(&call.method, &call.path, call.timeout))
            }
        }
    }

    /// Whether new requests use another connection than this one: the server or the client's certificate has changed.
    pub(crate) fn has_left(&self, duplex: &Duplex) -> bool {
        self.inner.pool.current_origin() != duplex.origin
    }

    /// Gives up the connection of a silent response, and its server if there is another.
    pub(crate) fn abandon(&self, duplex: &Duplex) {
        self.abandon_origin(duplex.origin);
    }

    fn abandon_origin(&self, origin: Origin) {
        let pool = &self.inner.pool;
        if pool.current_origin() == origin {
            pool.close();
            pool.fail_over_from(origin.server);
        }
    }
}
