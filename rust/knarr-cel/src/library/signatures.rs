//! The signatures of all functions and operators that Kubernetes 1.34 offers to rules and policies.
//!
//! These are CEL's standard library, optional values, and the libraries strings (version 2), sets, comprehensions with two
//! variables, and Kubernetes' own: lists, regular expressions, URLs, quantities, IP addresses, CIDRs, semantic versions and
//! named formats, and authorization (only policies have a variable for it).

use crate::compiler::types::{Param, Type};
use hashbrown::HashMap;
use std::sync::{Arc, LazyLock};

/// How the cost of a call is computed, excluding its arguments. `runtime/cost.rs` applies it to values, and
/// `compiler/estimate.rs` to types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Price {
    /// 1, whatever the arguments are.
    Unit,
    And,
    Or,
    If,
    Equals,
    /// Comparing strings or bytes: the shorter one is read.
    Order,
    Add,
    Concat,
    InList,
    IndexList,
    IndexMap,
    /// startsWith, endsWith.
    Affix,
    Contains,
    Matches,
    BytesOfString,
    StringOfBytes,
    Quote,
    Format,
    /// Every element of a list is read, or every character of a string.
    Traverse,
    /// The string argument is read once. `ParseTarget` reads the receiver instead.
    Parse,
    ParseTarget,
    ParseUrl,
    /// A string is read twice.
    Canonical,
    Replace,
    Split,
    Join,
    Find,
    ContainsIp,
    ContainsIpString,
    ContainsCidr,
    ContainsCidrString,
    Validate,
    /// Every element of one list is compared with every one of the other, once or twice.
    Sets(u64),
    /// An authorization check. The cost limit allows two per expression.
    Authorize,
    /// A selector is parsed.
    Selector,
}

#[derive(Debug)]
pub struct Overload {
    /// Called as `target.function()`; the target is the first argument.
    pub member: bool,
    pub args: Vec<Type>,
    pub result: Type,
    /// The type parameters of the signature.
    pub letters: Vec<char>,
    pub price: Price,
}

/// The overloads of a function, in the order in which they are tried; None if there is no such function.
pub fn find(name: &str) -> Option<&'static [Overload]> {
    static ALL: LazyLock<HashMap<&'static str, Vec<Overload>, foldhash::fast::FixedState>> = LazyLock::new(|| {
        let mut all = HashMap::with_hasher(foldhash::fast::FixedState::with_seed(0));
        for (names, signature, price) in TABLE.iter().chain(MEMBERS) {
            for name in names.split(' ') {
                all.entry(name).or_insert_with(Vec::new).push(overload(signature, *price));
            }
        }
        for (types, signature, names, price) in LISTS {
            for name in names.split(' ') {
                let overloads = types.split(' ').map(|t| overload(&signature.replace('T', t), price));
                all.entry(name).or_insert_with(Vec::new).extend(overloads);
            }
        }
        all
    });
    ALL.get(name).map(Vec::as_slice)
}

type Row = (&'static str, &'static str, Price);

/// Operators and global functions. A capital letter stands for any type.
#[rustfmt::skip]
const TABLE: &[Row] = &[
    ("_?_:_", "(bool, A, A) A", Price::If),
    ("_&&_", "(bool, bool) bool", Price::And),
    ("_||_", "(bool, bool) bool", Price::Or),
    ("!_ @not_strictly_false", "(bool) bool", Price::Unit),
    ("_==_ _!=_", "(A, A) bool", Price::Equals),
    ("_+_", "(bytes, bytes) bytes", Price::Concat),
    ("_+_", "(double, double) double", Price::Unit),
    ("_+_", "(duration, duration) duration", Price::Unit),
    ("_+_", "(duration, timestamp) timestamp", Price::Unit),
    ("_+_", "(timestamp, duration) timestamp", Price::Unit),
    ("_+_", "(int, int) int", Price::Unit),
    ("_+_", "(list(A), list(A)) list(A)", Price::Add),
    ("_+_", "(string, string) string", Price::Concat),
    ("_+_", "(uint, uint) uint", Price::Unit),
    ("_/_ _*_", "(double, double) double", Price::Unit),
    ("_/_ _*_ _%_", "(int, int) int", Price::Unit),
    ("_/_ _*_ _%_", "(uint, uint) uint", Price::Unit),
    ("-_", "(double) double", Price::Unit),
    ("-_", "(int) int", Price::Unit),
    ("_-_", "(double, double) double", Price::Unit),
    ("_-_", "(duration, duration) duration", Price::Unit),
    ("_-_", "(int, int) int", Price::Unit),
    ("_-_", "(timestamp, duration) timestamp", Price::Unit),
    ("_-_", "(timestamp, timestamp) duration", Price::Unit),
    ("_-_", "(uint, uint) uint", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(bool, bool) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(int, int) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(int, double) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(int, uint) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(uint, uint) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(uint, double) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(uint, int) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(double, double) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(double, int) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(double, uint) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(string, string) bool", Price::Order),
    ("_<_ _<=_ _>_ _>=_", "(bytes, bytes) bool", Price::Order),
    ("_<_ _<=_ _>_ _>=_", "(timestamp, timestamp) bool", Price::Unit),
    ("_<_ _<=_ _>_ _>=_", "(duration, duration) bool", Price::Unit),
    ("_[_]", "(list(A), int) A", Price::IndexList),
    ("_[_]", "(map(A, B), A) B", Price::IndexMap),
    ("_[_]", "(optional(list(V)), int) optional(V)", Price::Unit),
    ("_[_]", "(optional(map(K, V)), K) optional(V)", Price::Unit),
    ("_[?_]", "(list(V), int) optional(V)", Price::Unit),
    ("_[?_]", "(optional(list(V)), int) optional(V)", Price::Unit),
    ("_[?_]", "(map(K, V), K) optional(V)", Price::Unit),
    ("_[?_]", "(optional(map(K, V)), K) optional(V)", Price::Unit),
    ("@in", "(A, list(A)) bool", Price::InList),
    ("@in", "(A, map(A, B)) bool", Price::Unit),
    ("size", "(bytes) int", Price::Unit),
    ("size", "bytes.() int", Price::Unit),
    ("size", "(list(A)) int", Price::Unit),
    ("size", "list(A).() int", Price::Unit),
    ("size", "(map(A, B)) int", Price::Unit),
    ("size", "map(A, B).() int", Price::Unit),
    ("size", "(string) int", Price::Unit),
    ("size", "string.() int", Price::Unit),
    ("type", "(A) type(A)", Price::Unit),
    ("bool", "(bool) bool", Price::Unit),
    ("bool", "(string) bool", Price::Unit),
    ("bytes", "(bytes) bytes", Price::Unit),
    ("bytes", "(string) bytes", Price::BytesOfString),
    ("double", "(double) double", Price::Unit),
    ("double", "(int) double", Price::Unit),
    ("double", "(string) double", Price::Unit),
    ("double", "(uint) double", Price::Unit),
    ("duration", "(duration) duration", Price::Unit),
    ("duration", "(int) duration", Price::Unit),
    ("duration", "(string) duration", Price::Unit),
    ("dyn", "(A) dyn", Price::Unit),
    ("int", "(int) int", Price::Unit),
    ("int", "(double) int", Price::Unit),
    ("int", "(duration) int", Price::Unit),
    ("int", "(string) int", Price::Unit),
    ("int", "(timestamp) int", Price::Unit),
    ("int", "(uint) int", Price::Unit),
    ("string", "(string) string", Price::Unit),
    ("string", "(bool) string", Price::Unit),
    ("string", "(bytes) string", Price::StringOfBytes),
    ("string", "(double) string", Price::Unit),
    ("string", "(duration) string", Price::Unit),
    ("string", "(int) string", Price::Unit),
    ("string", "(timestamp) string", Price::Unit),
    ("string", "(uint) string", Price::Unit),
    ("string", "(net.IP) string", Price::Unit),
    ("string", "(net.CIDR) string", Price::Unit),
    ("timestamp", "(timestamp) timestamp", Price::Unit),
    ("timestamp", "(int) timestamp", Price::Unit),
    ("timestamp", "(string) timestamp", Price::Unit),
    ("uint", "(uint) uint", Price::Unit),
    ("uint", "(double) uint", Price::Unit),
    ("uint", "(int) uint", Price::Unit),
    ("uint", "(string) uint", Price::Unit),
    ("matches", "(string, string) bool", Price::Unit),
    ("optional.of optional.ofNonZeroValue", "(V) optional(V)", Price::Unit),
    ("optional.none", "() optional(V)", Price::Unit),
    ("optional.unwrap", "(list(optional(V))) list(V)", Price::Unit),
    ("sets.contains sets.intersects", "(list(T), list(T)) bool", Price::Sets(1)),
    ("sets.equivalent", "(list(T), list(T)) bool", Price::Sets(2)),
    ("strings.quote", "(string) string", Price::Quote),
    ("cel.@mapInsert", "(map(K, V), K, V) map(K, V)", Price::Unit),
    ("cel.@mapInsert", "(map(K, V), map(K, V)) map(K, V)", Price::Unit),
    ("url", "(string) kubernetes.URL", Price::ParseUrl),
    ("isURL", "(string) bool", Price::Unit),
    ("ip", "(string) net.IP", Price::Parse),
    ("isIP isCIDR", "(string) bool", Price::Parse),
    ("ip.isCanonical", "(string) bool", Price::Canonical),
    ("cidr", "(string) net.CIDR", Price::Parse),
    ("quantity", "(string) kubernetes.Quantity", Price::Parse),
    ("isQuantity", "(string) bool", Price::Parse),
    ("sign", "(kubernetes.Quantity) int", Price::Unit),
    ("semver", "(string) kubernetes.Semver", Price::Parse),
    ("semver", "(string, bool) kubernetes.Semver", Price::Parse),
    ("isSemver", "(string) bool", Price::Parse),
    ("isSemver", "(string, bool) bool", Price::Parse),
    ("format.named", "(string) optional(kubernetes.NamedFormat)", Price::Unit),
    ("format.dns1123Label format.dns1123Subdomain format.dns1035Label", "() kubernetes.NamedFormat", Price::Unit),
    ("format.dns1123LabelPrefix format.dns1123SubdomainPrefix format.dns1035LabelPrefix", "() kubernetes.NamedFormat", Price::Unit),
    ("format.qualifiedName format.labelValue format.uri format.uuid", "() kubernetes.NamedFormat", Price::Unit),
    ("format.byte format.date format.datetime", "() kubernetes.NamedFormat", Price::Unit),
];

/// Member functions, which are called as `target.function()`.
#[rustfmt::skip]
const MEMBERS: &[Row] = &[
    ("contains", "string.(string) bool", Price::Contains),
    ("endsWith startsWith", "string.(string) bool", Price::Affix),
    ("matches", "string.(string) bool", Price::Matches),
    ("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", "timestamp.() int", Price::Unit),
    ("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", "timestamp.(string) int", Price::Unit),
    ("getHours getMinutes getSeconds getMilliseconds", "timestamp.() int", Price::Unit),
    ("getHours getMinutes getSeconds getMilliseconds", "timestamp.(string) int", Price::Unit),
    ("getHours getMinutes getSeconds getMilliseconds", "duration.() int", Price::Unit),
    ("value", "optional(V).() V", Price::Unit),
    ("hasValue", "optional(V).() bool", Price::Unit),
    ("or", "optional(V).(optional(V)) optional(V)", Price::Unit),
    ("orValue", "optional(V).(V) V", Price::Unit),
    ("first last", "list(V).() optional(V)", Price::Unit),
    ("unwrapOpt", "list(optional(V)).() list(V)", Price::Unit),
    ("indexOf lastIndexOf", "list(A).(A) int", Price::Traverse),
    ("indexOf lastIndexOf", "string.(string) int", Price::Traverse),
    ("indexOf lastIndexOf", "string.(string, int) int", Price::Traverse),
    ("charAt", "string.(int) string", Price::Unit),
    ("lowerAscii upperAscii trim", "string.() string", Price::ParseTarget),
    ("substring", "string.(int) string", Price::ParseTarget),
    ("substring", "string.(int, int) string", Price::ParseTarget),
    ("replace", "string.(string, string) string", Price::Replace),
    ("replace", "string.(string, string, int) string", Price::Replace),
    ("split", "string.(string) list(string)", Price::Split),
    ("split", "string.(string, int) list(string)", Price::Split),
    ("format", "string.(list(dyn)) string", Price::Format),
    ("join", "list(string).() string", Price::Join),
    ("join", "list(string).(string) string", Price::Join),
    ("find", "string.(string) string", Price::Find),
    ("findAll", "string.(string) list(string)", Price::Find),
    ("findAll", "string.(string, int) list(string)", Price::Find),
    ("getScheme getHost getHostname getPort getEscapedPath", "kubernetes.URL.() string", Price::Unit),
    ("getQuery", "kubernetes.URL.() map(string, list(string))", Price::Unit),
    ("family", "net.IP.() int", Price::Unit),
    ("isUnspecified isLoopback isLinkLocalMulticast", "net.IP.() bool", Price::Unit),
    ("isLinkLocalUnicast isGlobalUnicast", "net.IP.() bool", Price::Unit),
    ("containsIP", "net.CIDR.(string) bool", Price::ContainsIpString),
    ("containsIP", "net.CIDR.(net.IP) bool", Price::ContainsIp),
    ("containsCIDR", "net.CIDR.(string) bool", Price::ContainsCidrString),
    ("containsCIDR", "net.CIDR.(net.CIDR) bool", Price::ContainsCidr),
    ("ip", "net.CIDR.() net.IP", Price::Unit),
    ("prefixLength", "net.CIDR.() int", Price::Unit),
    ("masked", "net.CIDR.() net.CIDR", Price::Unit),
    ("isGreaterThan isLessThan", "kubernetes.Quantity.(kubernetes.Quantity) bool", Price::Unit),
    ("compareTo", "kubernetes.Quantity.(kubernetes.Quantity) int", Price::Unit),
    ("asApproximateFloat", "kubernetes.Quantity.() double", Price::Unit),
    ("asInteger", "kubernetes.Quantity.() int", Price::Unit),
    ("isInteger", "kubernetes.Quantity.() bool", Price::Unit),
    ("add sub", "kubernetes.Quantity.(kubernetes.Quantity) kubernetes.Quantity", Price::Unit),
    ("add sub", "kubernetes.Quantity.(int) kubernetes.Quantity", Price::Unit),
    ("isGreaterThan isLessThan", "kubernetes.Semver.(kubernetes.Semver) bool", Price::Unit),
    ("compareTo", "kubernetes.Semver.(kubernetes.Semver) int", Price::Unit),
    ("major minor patch", "kubernetes.Semver.() int", Price::Unit),
    ("validate", "kubernetes.NamedFormat.(string) optional(list(string))", Price::Validate),
    ("path", "kubernetes.authorization.Authorizer.(string) kubernetes.authorization.PathCheck", Price::Unit),
    ("group", "kubernetes.authorization.Authorizer.(string) kubernetes.authorization.GroupCheck", Price::Unit),
    ("serviceAccount", "kubernetes.authorization.Authorizer.(string, string) kubernetes.authorization.Authorizer", Price::Unit),
    ("resource", "kubernetes.authorization.GroupCheck.(string) kubernetes.authorization.ResourceCheck", Price::Unit),
    ("subresource namespace name", "kubernetes.authorization.ResourceCheck.(string) kubernetes.authorization.ResourceCheck", Price::Unit),
    ("fieldSelector labelSelector", "kubernetes.authorization.ResourceCheck.(string) kubernetes.authorization.ResourceCheck", Price::Selector),
    ("check", "kubernetes.authorization.PathCheck.(string) kubernetes.authorization.Decision", Price::Authorize),
    ("check", "kubernetes.authorization.ResourceCheck.(string) kubernetes.authorization.Decision", Price::Authorize),
    ("errored allowed", "kubernetes.authorization.Decision.() bool", Price::Unit),
    ("error reason", "kubernetes.authorization.Decision.() string", Price::Unit),
];

/// List functions with one overload per element type.
const LISTS: [(&str, &str, &str, Price); 3] = [
    ("int uint double bool duration timestamp string bytes", "list(T).() bool", "isSorted", Price::Traverse),
    ("int uint double duration", "list(T).() T", "sum", Price::Traverse),
    ("int uint double bool duration timestamp string bytes", "list(T).() T", "max min", Price::Traverse),
];

/// Types that are defined by libraries.
const LIBRARY_TYPES: [&str; 11] = [
    "kubernetes.URL",
    "net.IP",
    "net.CIDR",
    "kubernetes.Quantity",
    "kubernetes.Semver",
    "kubernetes.NamedFormat",
    "kubernetes.authorization.Authorizer",
    "kubernetes.authorization.PathCheck",
    "kubernetes.authorization.GroupCheck",
    "kubernetes.authorization.ResourceCheck",
    "kubernetes.authorization.Decision",
];

/// Types that an expression can name: `type(x) == int`.
pub fn type_by_name(name: &str) -> Option<Type> {
    Some(match name {
        "google.protobuf.Duration" => Type::Duration,
        "google.protobuf.Timestamp" => Type::Timestamp,
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "null_type" => Type::Null,
        "type" => Type::Type(None),
        "optional_type" => Type::optional(Type::Dyn),
        "bool" | "bytes" | "double" | "int" | "string" | "uint" | "net.IP" | "net.CIDR" => Reader(name).read(),
        _ => return None,
    })
}

fn overload(signature: &str, price: Price) -> Overload {
    let mut reader = Reader(signature);
    let mut args = Vec::new();
    let member = !signature.starts_with('(');
    if member {
        args.push(reader.read());
        reader.take(".");
    }
    reader.take("(");
    while !reader.take(")") {
        args.push(reader.read());
        reader.take(", ");
    }
    reader.take(" ");
    let result = reader.read();
    let mut letters: Vec<char> = signature
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '.')
        .filter(|word| word.len() == 1 && word.as_bytes()[0].is_ascii_uppercase())
        .filter_map(|word| word.chars().next())
        .collect();
    letters.sort_unstable();
    letters.dedup();
    Overload { member, args, result, letters, price }
}

/// Reads the types of a signature.
struct Reader<'a>(&'a str);

impl Reader<'_> {
    fn take(&mut self, text: &str) -> bool {
        let rest = self.0.strip_prefix(text);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn read(&mut self) -> Type {
        if let Some(name) = LIBRARY_TYPES.into_iter().find(|name| self.take(name)) {
            return Type::Library(name);
        }
        let end = self.0.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(self.0.len());
        let (word, rest) = self.0.split_at(end);
        self.0 = rest;
        let mut inner = || {
            self.take("(");
            let inner = self.read();
            if !self.take(", ") {
                self.take(")");
            }
            inner
        };
        match word {
            "list" => Type::list(inner()),
            "optional" => Type::optional(inner()),
            "type" => Type::Type(Some(Arc::new(inner()))),
            "map" => {
                let key = inner();
                Type::map(key, inner())
            }
            "dyn" => Type::Dyn,
            "bool" => Type::Bool,
            "int" => Type::Int,
            "uint" => Type::Uint,
            "double" => Type::Double,
            "string" => Type::Str,
            "bytes" => Type::Bytes,
            "duration" => Type::Duration,
            "timestamp" => Type::Timestamp,
            letter => Type::Param(Param::Letter(letter.chars().next().unwrap_or('?'))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn show(name: &str) -> Vec<String> {
        let list = |types: &[Type]| types.iter().map(Type::to_string).collect::<Vec<_>>().join(", ");
        let overloads = find(name).unwrap_or_default().iter();
        overloads.map(|o| format!("{} ({}) -> {} {:?}", o.member, list(&o.args), o.result, o.letters)).collect()
    }

    #[test]
    fn signatures_are_read() {
        assert_eq!(show("getQuery"), ["true (kubernetes.URL) -> map(string, list(string)) []"]);
        assert_eq!(show("@in"), ["false (A, list(A)) -> bool ['A']", "false (A, map(A, B)) -> bool ['A', 'B']"]);
        assert_eq!(show("sum")[1], "true (list(uint)) -> uint []");
        assert_eq!(show("optional.none"), ["false () -> optional_type(V) ['V']"]);
        assert!(find("authorizer").is_none());
    }

    /// Every word of every signature is a type: else it would be read as a letter.
    #[test]
    fn only_capital_letters_are_parameters() {
        for (_, signature, price) in TABLE.iter().chain(MEMBERS) {
            let overload = overload(signature, *price);
            for t in overload.args.iter().chain([&overload.result]) {
                if let Type::Param(Param::Letter(letter)) = t {
                    assert!(letter.is_ascii_uppercase(), "{signature}");
                }
            }
        }
    }
}
