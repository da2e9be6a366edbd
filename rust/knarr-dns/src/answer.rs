//! Answers one query: validates it, decides whether to answer or forward it, and encodes the response within the
//! client's size limit.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};

use crate::index::Index;
use crate::zone::{Zone, unresolved_alias};

/// The largest datagram that a client without EDNS accepts (RFC 1035, 2.3.4).
const UDP_BYTES: u16 = 512;
/// The largest datagram that is sent, whatever a client offers (RFC 6891, 6.2.5).
const UDP_BYTES_MAX: u16 = 4096;
/// The size of a record without data.
const RECORD_BYTES_MIN: usize = 11;

/// The transport of a query, which determines the size limit of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// What to do with a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryAction {
    Reply(Vec<u8>),
    /// The name is an alias for an external name. Send `question` upstream, and add the result to `reply` with
    /// [`append_upstream_answers`]. If no server responds, send `reply` unchanged.
    Chase {
        reply: Vec<u8>,
        question: Vec<u8>,
        /// The size of the largest response that the client accepts.
        bytes_max: u16,
    },
    /// The name is outside the cluster.
    Forward,
    /// The message is ignored, and gets no response.
    Drop,
}

/// Answers one query. `zone` is the cluster domain in lower case, without the final dot. `rotation` rotates the
/// addresses in the answer. It should differ between queries, to balance the load of clients that use only the first
/// address.
pub fn answer(index: &Index, zone: &str, query: &[u8], transport: Transport, rotation: u32) -> QueryAction {
    answer_client(index, zone, query, transport, rotation, None, "")
}

/// Like [`answer()`], for a query from the address `client`. `namespace` is that pod's, or empty if it is unknown.
pub fn answer_client(
    index: &Index,
    zone: &str,
    query: &[u8],
    transport: Transport,
    rotation: u32,
    client: Option<std::net::IpAddr>,
    namespace: &str,
) -> QueryAction {
    let Ok(request) = Message::from_vec(query) else { return reject_malformed_query(query) };
    if request.metadata.message_type != MessageType::Query {
        return QueryAction::Drop;
    }
    let mut reply = empty_response(&request);
    if request.metadata.op_code != OpCode::Query {
        return finish_response(reply, ResponseCode::NotImp, &request, transport);
    }
    let [question] = &request.queries[..] else {
        return finish_response(reply, ResponseCode::FormErr, &request, transport);
    };
    let (name, kind) = (question.name(), question.query_type());
    let records_max = usize::from(response_bytes_max(&request, transport)) / RECORD_BYTES_MIN + 1;
    let zone = Zone { index, domain: zone, rotation, records_max, client, namespace };
    let found = if zone.contains(name) {
        let is_transfer = matches!(kind, RecordType::AXFR | RecordType::IXFR);
        if is_transfer || !matches!(question.query_class(), DNSClass::IN | DNSClass::ANY) {
            return finish_response(reply, ResponseCode::Refused, &request, transport);
        }
        zone.resolve(name, kind)
    } else {
        let Some(names) = zone.reverse_lookup(name, kind) else { return QueryAction::Forward };
        Some(names)
    };
    reply.metadata.authoritative = true;
    let code = if found.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain };
    let found = found.unwrap_or_default();
    (reply.answers, reply.additionals) = (found.answers, found.additional);
    if reply.answers.is_empty() {
        reply.authorities.extend(zone.start_of_authority());
    }
    let outside = unresolved_alias(&reply.answers, kind).cloned();
    match (finish_response(reply, code, &request, transport), outside) {
        (QueryAction::Reply(reply), Some(target)) => {
            let mut further = Message::new(request.metadata.id, MessageType::Query, OpCode::Query);
            further.metadata.recursion_desired = true;
            further.add_query(Query::query(target, kind));
            if request.edns.is_some() {
                further.set_edns(server_edns());
            }
            let bytes_max = response_bytes_max(&request, transport);
            further.to_vec().map_or(QueryAction::Reply(reply.clone()), |question| QueryAction::Chase {
                reply,
                question,
                bytes_max,
            })
        }
        (answer, _) => answer,
    }
}

/// Appends the upstream answers for an alias's target to `reply`, unless `upstream` is unusable. If records are missing
/// or do not fit, the result is marked as truncated, and the client uses TCP.
pub fn append_upstream_answers(reply: &[u8], upstream: &[u8], bytes_max: u16) -> Vec<u8> {
    let (Ok(mut whole), Ok(more)) = (Message::from_vec(reply), Message::from_vec(upstream)) else {
        return reply.to_vec();
    };
    if more.metadata.message_type != MessageType::Response || more.metadata.response_code != ResponseCode::NoError {
        return reply.to_vec();
    }
    whole.answers.extend(more.answers);
    whole.metadata.truncation |= more.metadata.truncation;
    encode_within_limit(whole, bytes_max).unwrap_or_else(|| reply.to_vec())
}

/// Truncates an upstream server's response if it exceeds the client's size limit.
pub fn fit_upstream_response(query: &[u8], response: Vec<u8>, transport: Transport) -> Vec<u8> {
    let shortened = || {
        let bytes_max = response_bytes_max(&Message::from_vec(query).ok()?, transport);
        if response.len() > usize::from(bytes_max) {
            encode_within_limit(Message::from_vec(&response).ok()?, bytes_max)
        } else {
            None
        }
    };
    if response.len() <= usize::from(UDP_BYTES) { response } else { shortened().unwrap_or(response) }
}

/// Builds the SERVFAIL response for a query that no upstream server has answered. The response repeats the question,
/// because resolvers would otherwise ignore it and wait for their timeout.
pub fn build_servfail_response(query: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let request = Message::from_vec(query).ok()?;
    match finish_response(empty_response(&request), ResponseCode::ServFail, &request, transport) {
        QueryAction::Reply(reply) => Some(reply),
        _ => None,
    }
}

/// A response with the request's id, flags and question.
fn empty_response(request: &Message) -> Message {
    let mut reply = Message::response(request.metadata.id, request.metadata.op_code);
    reply.metadata.recursion_desired = request.metadata.recursion_desired;
    reply.metadata.recursion_available = true;
    reply.queries.extend(request.queries.first().cloned());
    reply
}

/// Completes a response and encodes it within the client's size limit.
fn finish_response(mut reply: Message, code: ResponseCode, request: &Message, transport: Transport) -> QueryAction {
    reply.metadata.response_code = code;
    if let Some(theirs) = &request.edns {
        if theirs.version() > 0 {
            reply.metadata.response_code = ResponseCode::BADVERS;
        }
        reply.set_edns(server_edns());
    }
    encode_within_limit(reply, response_bytes_max(request, transport)).map_or(QueryAction::Drop, QueryAction::Reply)
}

fn server_edns() -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_BYTES_MAX);
    edns.set_version(0);
    edns
}

fn response_bytes_max(request: &Message, transport: Transport) -> u16 {
    match (transport, &request.edns) {
        (Transport::Tcp, _) => u16::MAX,
        (Transport::Udp, Some(edns)) => edns.max_payload().clamp(UDP_BYTES, UDP_BYTES_MAX),
        (Transport::Udp, None) => UDP_BYTES,
    }
}

/// Encodes a response within `bytes_max`, dropping the additional section first. A response that is still too long is
/// marked as truncated. It keeps the answers that fit, because some clients never retry over TCP.
fn encode_within_limit(mut reply: Message, bytes_max: u16) -> Option<Vec<u8>> {
    let bytes_max = usize::from(bytes_max);
    // At 64 KiB, the encoder itself drops records and sets the truncation flag in the third byte.
    let is_whole = |reply: &Message, bytes: &[u8]| reply.metadata.truncation || bytes[2] & 2 == 0;
    let fitting =
        |reply: &Message| reply.to_vec().ok().filter(|bytes| bytes.len() <= bytes_max && is_whole(reply, bytes));
    let count_max = bytes_max / RECORD_BYTES_MIN;
    if reply.answers.len() <= count_max {
        if let Some(whole) = fitting(&reply) {
            return Some(whole);
        }
        reply.additionals.clear();
        if let Some(shorter) = fitting(&reply) {
            return Some(shorter);
        }
    }
    reply.additionals.clear();
    reply.authorities.clear();
    let answers = std::mem::take(&mut reply.answers);
    let counts: Vec<usize> = (1..=answers.len().min(count_max)).collect();
    let count = counts.partition_point(|count| {
        reply.answers = answers[..*count].to_vec();
        fitting(&reply).is_some()
    });
    reply.answers = answers[..count].to_vec();
    reply.metadata.truncation = true;
    reply.to_vec().ok()
}

/// Responds with FORMERR if the query has a valid header, and drops the query otherwise.
fn reject_malformed_query(query: &[u8]) -> QueryAction {
    let [a, b, flags, ..] = query else { return QueryAction::Drop };
    if query.len() < 12 || flags & 0x80 != 0 {
        return QueryAction::Drop;
    }
    let reply = Message::error_msg(u16::from_be_bytes([*a, *b]), OpCode::Query, ResponseCode::FormErr);
    reply.to_vec().map_or(QueryAction::Drop, QueryAction::Reply)
}
