//! Goal: every name in the specification has its records, and every other name in the zone gets a negative answer as in
//! RFC 2308. No input makes the server panic. Method: the DNS library encodes the questions and decodes the answers;
//! each check is one line.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use knarr_dns::{
    Endpoint, Index, Port, QueryAction, Service, Transport, Upstreams, answer, answer_client, append_upstream_answers,
    build_servfail_response, fit_upstream_response,
};
use proptest::prelude::*;

const ZONE: &str = "cluster.local";

fn port(name: &str, number: u16) -> Port {
    Port { name: name.into(), protocol: "tcp".into(), number }
}

fn index() -> Index {
    let mut index = Index::default();
    index.put_namespace("empty");
    let addresses = vec!["10.96.0.20".parse().expect("address")];
    index.put("default", "web", Service::Cluster { addresses, ports: vec![port("http", 80)], endpoints: vec![] });
    let addresses = vec!["10.96.0.21".parse().expect("address"), "fd00::21".parse().expect("address")];
    index.put("default", "both", Service::Cluster { addresses, ports: vec![], endpoints: vec![] });
    let endpoint = |address: &str, hostname: &str| Endpoint {
        address: address.parse().expect("address"),
        hostname: hostname.into(),
        ports: [port("sql", 5432)].into(),
    };
    let endpoints = vec![endpoint("10.244.0.5", "db-0"), endpoint("10.244.0.6", "")];
    index.put("default", "db", Service::Headless { endpoints });
    let (addresses, ports) = (vec!["10.96.0.10".parse().expect("address")], vec![port("", 53), port("metrics", 9153)]);
    let endpoints = vec![endpoint("10.244.0.7", "one"), endpoint("10.244.0.6", "two"), endpoint("10.96.0.20", "")];
    index.put("kube-system", "kube-dns", Service::Cluster { addresses, ports, endpoints });
    for (name, target) in [("loop", "loop.default.svc.cluster.local"), ("dead", "x.cluster.local"), ("ip", "192.0.2.1")]
    {
        index.put("default", name, Service::External { name: target.into() });
    }
    let endpoints = vec![
        endpoint("10.244.0.8", "a"),
        endpoint("fd44::8", "a"),
        endpoint("fd44::1:0:9", ""),
        endpoint("fd44:1::", ""),
    ];
    index.put("default", "dual", Service::Headless { endpoints });
    index.put_isolated_namespace("dev");
    index.put("dev", "example", Service::Headless { endpoints: vec![endpoint("10.244.0.9", "www")] });
    index.put("default", "nobody", Service::Headless { endpoints: vec![] });
    index.put("default", "outside", Service::External { name: "example.org".into() });
    index.put("default", "inside", Service::External { name: "web.default.svc.cluster.local".into() });
    index
}

fn question(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).expect("name"), kind));
    message
}

fn ask_over(message: &Message, transport: Transport, spin: u32) -> Message {
    match answer(&index(), ZONE, &message.to_vec().expect("query"), transport, spin) {
        QueryAction::Reply(bytes) | QueryAction::Chase { reply: bytes, .. } => {
            Message::from_vec(&bytes).expect("reply")
        }
        other => panic!("{other:?}"),
    }
}

/// The response as text: the code, then the type and data of each record.
fn ask(name: &str, kind: RecordType) -> String {
    let reply = ask_over(&question(name, kind), Transport::Udp, 0);
    assert_eq!(reply.metadata.id, 7);
    assert!(reply.metadata.authoritative && reply.metadata.recursion_available);
    let mut lines = vec![format!("{:?}", reply.metadata.response_code)];
    lines.extend(reply.answers.iter().map(|r| format!("{} {}", r.record_type(), r.data)));
    if reply.answers.is_empty() {
        assert!(
            matches!(reply.authorities[..], [ref soa] if soa.record_type() == RecordType::SOA),
            "negative answers carry the SOA"
        );
    }
    lines.join("; ")
}

fn check(name: &str, kind: RecordType, expected: &str) {
    assert_eq!(ask(name, kind), expected, "{name} {kind}");
}

#[test]
fn an_srv_query_for_65536_endpoints_gets_a_response() {
    let endpoint = |n: u32| Endpoint {
        address: std::net::Ipv4Addr::from(0x0a00_0000 + n).into(),
        hostname: String::new(),
        ports: [port("sql", 5432)].into(),
    };
    let mut index = Index::default();
    index.put("a", "db", Service::Headless { endpoints: (0..65_536).map(endpoint).collect() });
    let query = question("_sql._tcp.db.a.svc.cluster.local.", RecordType::SRV).to_vec().expect("query");
    for (transport, at_least) in [(Transport::Udp, 5), (Transport::Tcp, 500)] {
        let QueryAction::Reply(reply) = answer(&index, ZONE, &query, transport, 0) else { panic!("no reply") };
        let reply = Message::from_vec(&reply).expect("reply");
        assert!(reply.metadata.truncation && reply.answers.len() >= at_least);
    }
}

#[test]
fn the_search_of_another_namespace_skips_a_tenants_service() {
    check("example.dev.default.svc.cluster.local.", RecordType::A, "NoError; CNAME example.dev.");
    check("www.example.dev.default.svc.cluster.local.", RecordType::TXT, "NoError; CNAME www.example.dev.");
    check("other.dev.default.svc.cluster.local.", RecordType::A, "NXDomain");
    check("example.dev.dev.svc.cluster.local.", RecordType::A, "NXDomain");
    check("web.default.dev.svc.cluster.local.", RecordType::A, "NXDomain");
    check("example.dev.svc.default.svc.cluster.local.", RecordType::A, "NXDomain");
    check("example.dev.svc.svc.cluster.local.", RecordType::A, "NXDomain");
    check("example.dev.svc.cluster.local.", RecordType::A, "NoError; A 10.244.0.9");

    // A pod in `default` sends this as its second query for `example.dev.empty`.
    let query = question("example.dev.empty.svc.cluster.local.", RecordType::A).to_vec().expect("query");
    let is_alias = |namespace| {
        let action = answer_client(&index(), ZONE, &query, Transport::Udp, 0, None, namespace);
        matches!(action, QueryAction::Chase { .. })
    };
    assert_eq!(["empty", "default"].map(is_alias), [true, false]);
}

#[test]
fn services_and_endpoints_have_their_records() {
    check("web.default.svc.cluster.local.", RecordType::A, "NoError; A 10.96.0.20");
    check("WEB.Default.SVC.cluster.local.", RecordType::A, "NoError; A 10.96.0.20");
    check("web.default.svc.cluster.local.", RecordType::AAAA, "NoError");
    check("both.default.svc.cluster.local.", RecordType::AAAA, "NoError; AAAA fd00::21");
    check("db.default.svc.cluster.local.", RecordType::A, "NoError; A 10.244.0.5; A 10.244.0.6");
    check("db-0.db.default.svc.cluster.local.", RecordType::A, "NoError; A 10.244.0.5");
    check("10-244-0-6.db.default.svc.cluster.local.", RecordType::A, "NoError; A 10.244.0.6");
    check("10-244-0-9.empty.pod.cluster.local.", RecordType::A, "NoError; A 10.244.0.9");
    check("dns-version.cluster.local.", RecordType::TXT, "NoError; TXT 1.1.0");
    check("5.0.244.10.in-addr.arpa.", RecordType::PTR, "NoError; PTR db-0.db.default.svc.cluster.local.");
    check("20.0.96.10.in-addr.arpa.", RecordType::PTR, "NoError; PTR web.default.svc.cluster.local.");
}

#[test]
fn ipv6_addresses_have_the_same_records() {
    let name = |label: &str| format!("{label}dual.default.svc.cluster.local.");
    check(&name(""), RecordType::A, "NoError; A 10.244.0.8");
    check(&name(""), RecordType::AAAA, "NoError; AAAA fd44::8; AAAA fd44::1:0:9; AAAA fd44:1::");
    check(&name("a."), RecordType::A, "NoError; A 10.244.0.8");
    check(&name("fd44--1-0-9."), RecordType::A, "NoError");
    for (address, label) in [("fd44::8", "a."), ("fd44::1:0:9", "fd44--1-0-9."), ("fd44:1::", "fd44-1--0.")] {
        check(&name(label), RecordType::AAAA, &format!("NoError; AAAA {address}"));
        check(&reverse_name(address), RecordType::PTR, &format!("NoError; PTR {}", name(label)));
    }
    check(&reverse_name("fd00::21"), RecordType::PTR, "NoError; PTR both.default.svc.cluster.local.");
    check("fd44--1-9.empty.pod.cluster.local.", RecordType::AAAA, "NoError; AAAA fd44::1:9");
    check("fd44--1-9.empty.pod.cluster.local.", RecordType::A, "NoError");

    let reply = ask_over(&question(&name("a."), RecordType::SRV), Transport::Udp, 0);
    let addresses: Vec<String> = reply.additionals.iter().map(|r| r.data.to_string()).collect();
    assert_eq!(reply.answers.len(), 1, "a pod with two addresses is one target");
    assert_eq!(addresses, ["10.244.0.8", "fd44::8"]);
}

fn reverse_name(address: &str) -> String {
    Name::from(address.parse::<std::net::IpAddr>().expect("address")).to_ascii()
}

#[test]
fn ports_have_srv_records_with_the_addresses_of_their_targets() {
    check(
        "_http._tcp.web.default.svc.cluster.local.",
        RecordType::SRV,
        "NoError; SRV 0 100 80 web.default.svc.cluster.local.",
    );
    let reply = ask_over(&question("_sql._tcp.db.default.svc.cluster.local.", RecordType::SRV), Transport::Udp, 0);
    let targets: Vec<String> = reply.answers.iter().map(|r| r.data.to_string()).collect();
    assert_eq!(
        targets,
        ["0 50 5432 db-0.db.default.svc.cluster.local.", "0 50 5432 10-244-0-6.db.default.svc.cluster.local."]
    );
    let addresses: Vec<String> = reply.additionals.iter().map(|r| r.data.to_string()).collect();
    assert_eq!(addresses, ["10.244.0.5", "10.244.0.6"]);
}

#[test]
fn what_is_not_there_is_denied_and_what_has_no_such_record_is_empty() {
    for name in [
        "nothing.default.svc.cluster.local.",
        "web.nowhere.svc.cluster.local.",
        "nobody.default.svc.cluster.local.",
        "_ftp._tcp.web.default.svc.cluster.local.",
        "_http._udp.web.default.svc.cluster.local.",
        "x.web.default.svc.cluster.local.",
        "other.cluster.local.",
        "10-244-0-9.nowhere.pod.cluster.local.",
        "no-address.default.pod.cluster.local.",
    ] {
        check(name, RecordType::A, "NXDomain");
    }
    for name in ["svc.cluster.local.", "default.svc.cluster.local.", "empty.svc.cluster.local.", "cluster.local."] {
        check(name, RecordType::A, "NoError");
    }
}

#[test]
fn a_service_and_its_endpoints_have_srv_records_for_all_ports() {
    let (dns, db) = ("kube-dns.kube-system.svc.cluster.local.", "db.default.svc.cluster.local.");
    check(dns, RecordType::SRV, &format!("NoError; SRV 0 50 53 {dns}; SRV 0 50 9153 {dns}"));
    check(db, RecordType::SRV, &format!("NoError; SRV 0 50 5432 db-0.{db}; SRV 0 50 5432 10-244-0-6.{db}"));
    check(&format!("one.{dns}"), RecordType::SRV, &format!("NoError; SRV 0 100 5432 one.{dns}"));
    check(&format!("one.{dns}"), RecordType::A, "NoError; A 10.244.0.7");
    check(&format!("_metrics._tcp.{dns}"), RecordType::A, "NoError; A 10.96.0.10");
    check("both.default.svc.cluster.local.", RecordType::SRV, "NoError");
    assert!(ask_over(&question(db, RecordType::A), Transport::Udp, 0).additionals.is_empty());
}

#[test]
fn an_address_keeps_the_names_of_all_its_services() {
    let (dns, db) = ("two.kube-dns.kube-system", "10-244-0-6.db.default");
    let expected = format!("NoError; PTR {db}.svc.cluster.local.; PTR {dns}.svc.cluster.local.");
    check("6.0.244.10.in-addr.arpa.", RecordType::PTR, &expected);
    let mut index = index();
    index.remove("default", "db");
    assert_eq!(Vec::from_iter(index.reverse_names([10, 244, 0, 6].into(), 10)), [dns]);
}

#[test]
fn the_zone_names_its_server_and_is_not_transferred() {
    check("cluster.local.", RecordType::NS, "NoError; NS kube-dns.kube-system.svc.cluster.local.");
    check("ns.dns.cluster.local.", RecordType::A, "NoError; A 10.96.0.10");
    let transfer = ask_over(&question("cluster.local.", RecordType::AXFR), Transport::Tcp, 0);
    assert_eq!(transfer.metadata.response_code, ResponseCode::Refused);
}

#[test]
fn an_alias_that_leads_nowhere_has_no_records() {
    check("loop.default.svc.cluster.local.", RecordType::A, "NoError");
    check("dead.default.svc.cluster.local.", RecordType::A, "NoError");
    check("dead.default.svc.cluster.local.", RecordType::CNAME, "NoError; CNAME x.cluster.local.");
    check("outside.default.svc.cluster.local.", RecordType::SRV, "NoError");
    check("ip.default.svc.cluster.local.", RecordType::A, "NXDomain");
}

#[test]
fn an_answer_keeps_the_case_of_the_question() {
    let name = "WEB.Default.svc.Cluster.local.";
    assert_eq!(ask_over(&question(name, RecordType::A), Transport::Udp, 0).answers[0].name.to_ascii(), name);
}

#[test]
fn the_longest_stub_domain_gets_the_query() {
    let mut upstreams = Upstreams::new(vec!["default"]);
    for domain in ["lab.corp", "corp", "10.in-addr.arpa."] {
        upstreams.add_stub(domain, vec![domain]).expect("a domain");
    }
    for (name, expected) in [
        ("corp.", "corp"),
        ("a.LAB.corp.", "lab.corp"),
        ("alab.corp.", "corp"),
        ("1.0.0.10.in-addr.arpa.", "10.in-addr.arpa."),
        ("corp.example.", "default"),
    ] {
        assert_eq!(upstreams.select(&question(name, RecordType::A).to_vec().expect("query")).1, [expected]);
    }
}

#[test]
fn other_names_go_upstream() {
    for name in ["example.org.", "local.", "notcluster.local.", "1.1.168.192.in-addr.arpa.", "web."] {
        let query = question(name, RecordType::A).to_vec().expect("query");
        assert_eq!(answer(&index(), ZONE, &query, Transport::Udp, 0), QueryAction::Forward, "{name}");
    }
}

#[test]
fn aliases_are_followed_inside_and_handed_on_outside() {
    check(
        "inside.default.svc.cluster.local.",
        RecordType::A,
        "NoError; CNAME web.default.svc.cluster.local.; A 10.96.0.20",
    );
    let query = question("outside.default.svc.cluster.local.", RecordType::A).to_vec().expect("query");
    let QueryAction::Chase { reply, question, bytes_max } = answer(&index(), ZONE, &query, Transport::Udp, 0) else {
        panic!("no chase")
    };
    let asked = Message::from_vec(&question).expect("question");
    assert_eq!(asked.queries[0].name().to_ascii(), "example.org.");
    let mut upstream = Message::response(7, OpCode::Query);
    let data = RData::A(hickory_proto::rr::rdata::A("192.0.2.1".parse().expect("address")));
    upstream.add_answer(hickory_proto::rr::Record::from_rdata(
        Name::from_ascii("example.org.").expect("name"),
        60,
        data,
    ));
    let whole = Message::from_vec(&append_upstream_answers(&reply, &upstream.to_vec().expect("upstream"), bytes_max))
        .expect("joined");
    let texts: Vec<String> = whole.answers.iter().map(|r| r.data.to_string()).collect();
    assert_eq!(texts, ["example.org.", "192.0.2.1"]);
    assert_eq!(append_upstream_answers(&reply, b"nonsense", bytes_max), reply);
}

#[test]
fn an_external_name_with_many_addresses_is_complete_or_marked_as_truncated() {
    let resolve = |transport, edns: bool, addresses: u8, truncated: bool| {
        let mut query = question("outside.default.svc.cluster.local.", RecordType::A);
        if edns {
            query.edns.insert(Edns::new()).set_max_payload(1232);
        }
        let answered = answer(&index(), ZONE, &query.to_vec().expect("query"), transport, 0);
        let QueryAction::Chase { reply, question, bytes_max } = answered else { panic!("no chase") };
        assert_eq!(Message::from_vec(&question).expect("question").edns.is_some(), edns);
        let mut upstream = Message::response(7, OpCode::Query);
        upstream.metadata.truncation = truncated;
        for last in 0..addresses {
            let data = RData::A(hickory_proto::rr::rdata::A::new(192, 0, 2, last));
            upstream.add_answer(hickory_proto::rr::Record::from_rdata(
                Name::from_ascii("example.org.").expect("name"),
                60,
                data,
            ));
        }
        let whole =
            Message::from_vec(&append_upstream_answers(&reply, &upstream.to_vec().expect("upstream"), bytes_max))
                .expect("joined");
        (whole.answers.len(), whole.metadata.truncation)
    };
    assert_eq!(resolve(Transport::Udp, false, 40, false), (28, true));
    assert_eq!(resolve(Transport::Udp, true, 40, false), (41, false));
    assert_eq!(resolve(Transport::Udp, true, 100, false), (72, true));
    assert_eq!(resolve(Transport::Tcp, false, 100, false), (101, false));
    assert_eq!(resolve(Transport::Udp, false, 0, true), (1, true));
}

#[test]
fn a_server_failure_repeats_the_question() {
    let query = question("example.org.", RecordType::A);
    let failure = build_servfail_response(&query.to_vec().expect("query"), Transport::Udp).expect("a response");
    let failure = Message::from_vec(&failure).expect("a message");
    assert_eq!((failure.metadata.id, failure.metadata.response_code), (7, ResponseCode::ServFail));
    assert_eq!(failure.queries, query.queries);
}

#[test]
fn addresses_take_turns() {
    let first = |spin| {
        ask_over(&question("db.default.svc.cluster.local.", RecordType::A), Transport::Udp, spin).answers[0]
            .data
            .to_string()
    };
    assert_eq!([first(0), first(1), first(2)], ["10.244.0.5", "10.244.0.6", "10.244.0.5"]);
}

#[test]
fn a_datagram_keeps_to_what_the_client_takes() {
    let mut index = Index::default();
    let endpoints = (0..200)
        .map(|n| Endpoint {
            address: format!("10.244.1.{n}").parse().expect("address"),
            hostname: String::new(),
            ports: [].into(),
        })
        .collect();
    index.put("d", "many", Service::Headless { endpoints });
    let mut query = question("many.d.svc.cluster.local.", RecordType::A);
    let reply = |query: &Message, transport| match answer(&index, ZONE, &query.to_vec().expect("query"), transport, 0) {
        QueryAction::Reply(bytes) => (bytes.len(), Message::from_vec(&bytes).expect("reply")),
        other => panic!("{other:?}"),
    };
    let (length, short) = reply(&query, Transport::Udp);
    assert!(length <= 512 && short.metadata.truncation && short.answers.len() == 29);
    assert_eq!(reply(&query, Transport::Tcp).1.answers.len(), 200);
    let mut edns = Edns::new();
    edns.set_max_payload(1232);
    query.set_edns(edns);
    let (length, longer) = reply(&query, Transport::Udp);
    assert!(length <= 1232 && longer.metadata.truncation && longer.edns.is_some() && longer.answers.len() == 73);
    query.edns.insert(Edns::new()).set_max_payload(4096);
    // the encoder compresses only the first 120 names, so not all 200 fit
    let (length, longest) = reply(&query, Transport::Udp);
    assert!((4000..=4096).contains(&length) && longest.metadata.truncation && longest.answers.len() > 150);

    // An upstream server sends all 200 records, but the client has no EDNS, so the response is truncated.
    query.edns = None;
    let cut = fit_upstream_response(
        &query.to_vec().expect("query"),
        reply(&query, Transport::Tcp).1.to_vec().expect("all"),
        Transport::Udp,
    );
    assert_eq!(Message::from_vec(&cut).expect("reply").answers, short.answers);
}

#[test]
fn what_is_removed_is_gone_in_both_directions() {
    let mut index = index();
    index.remove("default", "db");
    for (name, kind) in
        [("db.default.svc.cluster.local.", RecordType::A), ("db-0.db.default.svc.cluster.local.", RecordType::A)]
    {
        let query = question(name, kind).to_vec().expect("query");
        let QueryAction::Reply(bytes) = answer(&index, ZONE, &query, Transport::Udp, 0) else { panic!("no reply") };
        assert_eq!(Message::from_vec(&bytes).expect("reply").metadata.response_code, ResponseCode::NXDomain);
    }
    let reverse = question("5.0.244.10.in-addr.arpa.", RecordType::PTR).to_vec().expect("query");
    assert_eq!(answer(&index, ZONE, &reverse, Transport::Udp, 0), QueryAction::Forward);
}

#[test]
fn only_queries_are_answered() {
    let reply = Message::response(1, OpCode::Query).to_vec().expect("message");
    assert_eq!(answer(&index(), ZONE, &reply, Transport::Udp, 0), QueryAction::Drop);
    let mut update = question("web.default.svc.cluster.local.", RecordType::A);
    update.metadata.op_code = OpCode::Notify;
    assert_eq!(ask_over(&update, Transport::Udp, 0).metadata.response_code, ResponseCode::NotImp);
}

proptest! {
    #[test]
    fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        answer(&index(), ZONE, &bytes, Transport::Udp, 1);
        append_upstream_answers(&bytes, &bytes, 512);
build_servfail_response(&bytes, Transport::Udp);
    }

    #[test]
    fn no_name_makes_it_panic(labels in prop::collection::vec("[a-z0-9_-]{1,20}", 0..6), suffix in prop::sample::select(vec!["svc.cluster.local.", "pod.cluster.local.", "cluster.local.", "in-addr.arpa.", "ip6.arpa."])) {
        let name = labels.iter().map(|l| format!("{l}.")).collect::<String>() + suffix;
        if let Ok(name) = Name::from_ascii(&name) {
            let mut message = Message::new(1, MessageType::Query, OpCode::Query);
            message.add_query(Query::query(name, RecordType::A));
            if let Ok(query) = message.to_vec() {
                answer(&index(), ZONE, &query, Transport::Udp, 3);
            }
        }
    }
}
