//! The part of the etcd v3 API that this crate uses. Names and numbers are those of etcd's `api/etcdserverpb/rpc.proto`
//! and `api/mvccpb/kv.proto`.
//!
//! Requests share the caller's keys and values. Responses are copied, because a key would otherwise keep the whole
//! response in memory.

mod messages;

pub use messages::*;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{IntoRequest, IntoStreamingRequest, Response, Status, Streaming};
use tonic_prost::ProstCodec;

/// A client of one member. It does not limit the size of messages, because a page of objects is large.
pub struct Client(Grpc<Channel>);

/// Defines the method for one remote call.
macro_rules! rpc {
    ($name:ident, $path:literal, $request:ident => $response:ident) => {
        pub async fn $name(&mut self, request: impl IntoRequest<$request>) -> Result<Response<$response>, Status> {
            let path = PathAndQuery::from_static(concat!("/etcdserverpb.", $path));
            self.ready().await?.unary(request.into_request(), path, ProstCodec::default()).await
        }
    };
    ($name:ident, $path:literal, stream $request:ident => $response:ident) => {
        pub async fn $name(
            &mut self,
            requests: impl IntoStreamingRequest<Message = $request>,
        ) -> Result<Response<Streaming<$response>>, Status> {
            let path = PathAndQuery::from_static(concat!("/etcdserverpb.", $path));
            self.ready().await?.streaming(requests.into_streaming_request(), path, ProstCodec::default()).await
        }
    };
}

impl Client {
    pub fn new(channel: Channel) -> Self {
        Self(Grpc::new(channel).max_decoding_message_size(usize::MAX).max_encoding_message_size(usize::MAX))
    }

    async fn ready(&mut self) -> Result<&mut Grpc<Channel>, Status> {
        self.0.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        Ok(&mut self.0)
    }

    rpc!(range, "KV/Range", RangeRequest => RangeResponse);
    rpc!(txn, "KV/Txn", TxnRequest => TxnResponse);
    rpc!(compact, "KV/Compact", CompactionRequest => CompactionResponse);
    rpc!(watch, "Watch/Watch", stream WatchRequest => WatchResponse);
    rpc!(lease_grant, "Lease/LeaseGrant", LeaseGrantRequest => LeaseGrantResponse);
    rpc!(lease_revoke, "Lease/LeaseRevoke", LeaseRevokeRequest => LeaseRevokeResponse);
    rpc!(lease_keep_alive, "Lease/LeaseKeepAlive", stream LeaseKeepAliveRequest => LeaseKeepAliveResponse);
    rpc!(lease_time_to_live, "Lease/LeaseTimeToLive", LeaseTimeToLiveRequest => LeaseTimeToLiveResponse);
    rpc!(status, "Maintenance/Status", StatusRequest => StatusResponse);
}
