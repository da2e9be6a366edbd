//! The part of the etcd v3 API that this crate uses. Names and numbers are those of etcd's `api/etcdserverpb/rpc.proto`
//! and `api/mvccpb/kv.proto`.
//!
//! Requests share the caller's keys and values. Keys and values in responses are copied, because a single shared key
//! would keep the whole response buffer in memory.

mod messages;

use bytes::Bytes;
pub use messages::*;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{IntoRequest, IntoStreamingRequest, Status, Streaming};
use tonic_prost::ProstCodec;

impl RangeRequest {
    /// Builds a request that counts one key, which is the cheapest way to get etcd's current revision.
    pub fn count(key: Bytes) -> Self {
        Self { key, count_only: true, ..Self::default() }
    }
}

impl RequestOp {
    pub fn put(key: Bytes, value: Bytes, lease: i64) -> Self {
        Self { request: Some(Request::Put(PutRequest { key, value, lease })) }
    }

    pub fn delete(key: Bytes, range_end: Bytes) -> Self {
        Self { request: Some(Request::DeleteRange(DeleteRangeRequest { key, range_end })) }
    }
}

impl Compare {
    pub fn new(key: Bytes, result: CompareResult, target: CompareTarget, value: TargetUnion) -> Self {
        Self { result: result.into(), target: target.into(), key, target_union: Some(value), range_end: Bytes::new() }
    }

    /// Builds the condition that `key` was created in `revision`. Revision 0 means that the key does not exist.
    pub fn created_at(key: Bytes, revision: u64) -> Self {
        Self::new(key, CompareResult::Equal, CompareTarget::Create, TargetUnion::CreateRevision(revision.cast_signed()))
    }
}

impl TxnRequest {
    pub fn unconditional(success: Vec<RequestOp>) -> Self {
        Self { compare: Vec::new(), success }
    }

    /// Builds a transaction that executes `op` if `key` was created in `revision` (0: if it does not exist).
    pub fn if_created_at(key: Bytes, revision: u64, op: RequestOp) -> Self {
        Self { compare: vec![Compare::created_at(key, revision)], success: vec![op] }
    }
}

/// A client of one member. It does not limit the size of messages, because a page of objects is large.
pub struct Client(Grpc<Channel>);

/// Defines the method for one remote call.
macro_rules! rpc {
    ($name:ident, $path:literal, $request:tt => $response:tt) => {
        pub async fn $name(mut self, request: impl IntoRequest<$request>) -> Result<$response, Status> {
            let path = PathAndQuery::from_static(concat!("/etcdserverpb.", $path));
            Ok(self.ready().await?.unary(request.into_request(), path, ProstCodec::default()).await?.into_inner())
        }
    };
    ($name:ident, $path:literal, stream $request:ident => $response:ident) => {
        pub async fn $name(
            mut self,
            requests: impl IntoStreamingRequest<Message = $request>,
        ) -> Result<tonic::Response<Streaming<$response>>, Status> {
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
    rpc!(compact, "KV/Compact", CompactionRequest => ());
    rpc!(watch, "Watch/Watch", stream WatchRequest => WatchResponse);
    rpc!(lease_grant, "Lease/LeaseGrant", LeaseGrantRequest => LeaseResponse);
    rpc!(lease_revoke, "Lease/LeaseRevoke", LeaseRequest => LeaseResponse);
    rpc!(lease_keep_alive, "Lease/LeaseKeepAlive", stream LeaseRequest => LeaseResponse);
    rpc!(lease_time_to_live, "Lease/LeaseTimeToLive", LeaseTimeToLiveRequest => LeaseTimeToLiveResponse);
    rpc!(status, "Maintenance/Status", () => StatusResponse);
}
