//! Every response of the cluster's DNS is a valid message with the query's id, and fits its transport.

use std::sync::LazyLock;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use knarr_dns::{Endpoint, Index, Port, QueryAction, Service, Transport};

const ZONE: &str = "cluster.local";
const UDP_BYTES_MAX: usize = 4096;

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let ports = vec![Port { name: "http".into(), protocol: "tcp".into(), number: 80 }];
    let endpoint =
        |n: u8| Endpoint { address: [10, 244, 0, n].into(), hostname: format!("web-{n}"), ports: ports.clone().into() };
    let addresses = vec![[10, 96, 0, 1].into(), "fd00::1".parse().unwrap()];
    let mut index = Index::default();
    index.put("default", "db", Service::Headless { endpoints: (1..40).map(endpoint).collect() });
    index.put("default", "web", Service::Cluster { addresses, endpoints: vec![endpoint(1)], ports });
    for (name, target) in [("out", "example.com"), ("in", "web.default.svc.cluster.local"), ("loop", NAMES[0])] {
        index.put("default", name, Service::External { name: target.into() });
    }
    index
});

const NAMES: [&str; 11] = [
    "loop.default.svc.cluster.local",
    "web.default.svc.cluster.local",
    "out.default.svc.cluster.local",
    "in.default.svc.cluster.local",
    "web-1.db.default.svc.cluster.local",
    "_http._tcp.db.default.svc.cluster.local",
    "_http._tcp.web.default.svc.cluster.local",
    "10-244-0-7.default.pod.cluster.local",
    "dns-version.cluster.local",
    "1.0.96.10.in-addr.arpa",
    "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa",
];

/// The input is a query, and also the response of the upstream server to an alias.
pub fn run(data: &[u8]) {
    for (transport, bytes_max) in [(Transport::Udp, UDP_BYTES_MAX), (Transport::Tcp, usize::from(u16::MAX))] {
        let response = match knarr_dns::answer(&INDEX, ZONE, data, transport, data.len() as u32) {
            QueryAction::Reply(reply) | QueryAction::Chase { reply, .. } => reply,
            QueryAction::Forward => knarr_dns::build_servfail_response(data, transport).unwrap(),
            QueryAction::Drop => continue,
        };
        assert!(response.len() <= bytes_max && response[..2] == data[..2]);
        assert_eq!(Message::from_vec(&response).unwrap().metadata.message_type, MessageType::Response);
    }
    let alias = knarr_dns::answer(&INDEX, ZONE, &query(NAMES[2], RecordType::A, false), Transport::Udp, 0);
    let QueryAction::Chase { reply, bytes_max, .. } = alias else { panic!("{alias:?}") };
    assert!(knarr_dns::append_upstream_answers(&reply, data, bytes_max).len() <= usize::from(bytes_max));
}

fn query(name: &str, kind: RecordType, edns: bool) -> Vec<u8> {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    if edns {
        message.set_edns(Edns::new());
    }
    message.to_vec().unwrap()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let kinds = [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::PTR, RecordType::ANY];
    let queries: Vec<_> =
        NAMES.iter().flat_map(|name| kinds.map(|kind| query(name, kind, kind == RecordType::SRV))).collect();
    let response = |query: &Vec<u8>| match knarr_dns::answer(&INDEX, ZONE, query, Transport::Udp, 0) {
        QueryAction::Reply(reply) => Some(reply),
        _ => None,
    };
    queries.iter().filter_map(response).chain(queries.iter().cloned()).collect()
}
