//! Goal: each format accepts and refuses the same values as Kubernetes, with the same texts.

use super::*;

fn check(format: &str, good: &[&str], bad: &[(&str, &str)]) {
    let run = by_name(format).unwrap();
    for value in good {
        assert!(run(value).is_empty(), "{format} {value}: {:?}", run(value));
    }
    for (value, begins) in bad {
        let messages = run(value);
        assert!(messages.iter().any(|m| m.starts_with(begins)), "{format} {value}: {messages:?}");
    }
}

#[test]
fn formats_accept_and_refuse() {
    check(
        "dns1123Label",
        &["a", "a-b", "1"],
        &[
            ("A", "a lowercase RFC 1123 label"),
            ("a.b", "must not contain dots"),
            ("", "a lowercase"),
            ("-a", "a lowercase"),
        ],
    );
    check("dns1123Subdomain", &["a", "a.b-c"], &[("a..b", "a lowercase RFC 1123 subdomain"), ("a_b", "a lowercase")]);
    check("dns1035Label", &["a1"], &[("1a", "a DNS-1035 label")]);
    check(
        "qualifiedName",
        &["a", "Ex.y", "example.com/A_b"],
        &[
            ("", "name part must be non-empty"),
            ("/a", "prefix part must be"),
            ("a/b/c", "a valid label key must"),
            ("-a", "name part must consist"),
        ],
    );
    check("labelValue", &["", "a.B"], &[("a b", "a valid label must be")]);
    check(
        "portName",
        &["http", "a-1"],
        &[
            ("1", "must contain at least one letter"),
            ("a--b", "must not contain consecutive"),
            ("-a", "must not begin or end"),
            ("abcdefghijklmnop", "must be no more than 15"),
        ],
    );
    check(
        "configMapKey",
        &["a", ".a", "a..b"],
        &[("", "a valid config key"), ("..", "must not be '..'"), ("..a", "must not start with")],
    );
    check("envVarName", &["A", "a.b-c"], &[("1", "a valid environment variable name")]);
    check("relaxedEnvVarName", &["1 x"], &[("a=b", "a valid environment"), ("", "environment variable name must be")]);
    check(
        "ip",
        &["10.0.0.1", "::1"],
        &[
            ("10.0.0.01", "must not have leading 0s"),
            ("x", "must be a valid IP"),
            ("0:0::1", "must be in canonical form (\"::1\")"),
            ("::ffff:1.2.3.4", "must not be an IPv4-mapped"),
        ],
    );
    check("cidr", &["10.0.0.0/8"], &[("10.0.0.0", "must be a valid CIDR"), ("10.0.0.0/33", "must be")]);
    check(
        "cidrStrict",
        &["10.0.0.0/8", "0.0.0.0/0", "2001:db8::/64", "::/0", "10.0.0.1/32"],
        &[
            ("10.0.0.0", "must be a valid CIDR"),
            ("10.0.0.0/08", "must not have leading 0s"),
            ("010.0.0.0/8", "must not have leading 0s"),
            ("10.0.0.1/8", "must not have bits set"),
            ("::1/0", "must not have bits set"),
            ("::ffff:10.0.0.0/112", "must not have an IPv4-mapped"),
            ("2001:0db8::/64", "must be in canonical form (\"2001:db8::/64\")"),
        ],
    );
    check("ipUnambiguous", &["2001:DB8::1"], &[("010.0.0.1", "must not have leading 0s")]);
    check("cidrUnambiguous", &["2001:DB8::/64"], &[("10.0.0.1/8", "must not have bits set")]);
    check("shortName", &["a"], &[(&"a".repeat(64), "must be no more than 63 bytes")]);
    check("longName", &["a.b"], &[(&"a".repeat(254), "must be no more than 253 bytes")]);
    check("longNameCaseless", &["A.b"], &[("a_b", "an RFC 1123 subdomain")]);
    check("notIp", &["a.b", "1.2.3"], &[("1.2.3.4", "must be a DNS name"), ("::1", "must be a DNS name")]);
    check("percent", &["5%"], &[("5", "a valid percent"), ("%", "a valid percent")]);
    check("pathSegment", &["system:node"], &[("a/b", "may not contain '/'"), ("..", "may not be '..'")]);
    check("sysctl", &["kernel.shm", "net/ipv4"], &[("a..b", "must have at most 253")]);
}

#[test]
fn prefixes_are_masked() {
    assert_eq!(mask_trailing_dash("ab-"), "aa");
    assert_eq!(mask_trailing_dash("-"), "-");
}
