//! The signatures of all functions and operators that Kubernetes offers to rules and policies.
//!
//! CEL provides the standard library, optional values, and the extensions for strings (version 2), lists, sets and
//! two-variable comprehensions. Kubernetes adds libraries for lists, regular expressions, URLs, quantities, IP
//! addresses, CIDRs, semantic versions, named formats and authorization. Only policies and match conditions have the
//! variable `authorizer`.

use crate::compiler::types::{Param, Type};
use hashbrown::HashMap;
use std::sync::{Arc, LazyLock};

/// The cost of reading one character.
pub const READ_COST: f64 = 0.1;
/// The cost per character of a regular expression.
pub const REGEX_COST: f64 = 0.25;

/// The base cost of a call that creates a list.
pub const LIST_CALL_COST: u64 = 11;

/// How the cost of a call is computed, excluding its arguments. `runtime/cost.rs` applies it to values, and
/// `compiler/estimate.rs` to types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CostRule {
    /// Costs one unit, regardless of the arguments.
    Unit,
    And,
    Or,
    If,
    Equals,
    /// Costs one read of the shorter of two compared strings or byte sequences.
    Order,
    Add,
    Concat,
    InList,
    IndexList,
    IndexMap,
    /// The cost of `startsWith` and `endsWith`.
    Affix,
    Contains,
    Matches,
    /// The cost of `matches(text, pattern)`.
    GlobalMatches,
    BytesOfString,
    StringOfBytes,
    Quote,
    Format,
    /// Costs one read of every list element or string character.
    Traverse,
    /// Costs one read of the string argument. `ParseTarget` charges for the receiver instead.
    Parse,
    ParseTarget,
    ParseUrl,
    /// Costs two reads of the string.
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
    /// Compares all pairs of elements from two lists, in the given number of passes.
    Sets(u64),
    Range,
    Slice,
    Reverse,
    Flatten,
    /// Compares all pairs of elements of one list. `of_text` is set if the elements are declared as strings or bytes.
    Pairs {
        of_text: bool,
    },
    /// An authorization check. The cost limit allows two per expression.
    Authorize,
    /// The cost of parsing a label or field selector.
    Selector,
}

#[derive(Debug)]
pub struct Overload {
    /// Whether the function is called as `target.function()`. The target is then the first of `args`.
    pub member: bool,
    pub args: Vec<Type>,
    pub result: Type,
    /// The type parameters of the signature.
    pub type_params: Vec<char>,
    pub rule: CostRule,
}

/// The overloads of a function, in the order in which they are tried; None if there is no such function.
pub fn find_overloads(name: &str) -> Option<&'static [Overload]> {
    static OVERLOADS: LazyLock<HashMap<&'static str, Vec<Overload>, foldhash::fast::FixedState>> =
        LazyLock::new(|| {
            let mut all = HashMap::with_hasher(foldhash::fast::FixedState::with_seed(0));
            for (names, signature, rule) in GLOBAL_FUNCTIONS.iter().chain(MEMBER_FUNCTIONS) {
                for name in names.split(' ') {
                    all.entry(name).or_insert_with(Vec::new).push(parse_overload(signature, *rule));
                }
            }
            for (types, signature, names, rule) in LIST_FUNCTIONS {
                for name in names.split(' ') {
                    let overloads = types.split(' ').map(|t| parse_overload(&signature.replace('T', t), rule));
                    all.entry(name).or_insert_with(Vec::new).extend(overloads);
                }
            }
            all
        });
    OVERLOADS.get(name).map(Vec::as_slice)
}

type SignatureRow = (&'static str, &'static str, CostRule);

/// Operators and global functions. A capital letter stands for any type.
#[rustfmt::skip]
const GLOBAL_FUNCTIONS: &[SignatureRow] = &[
    ("_?_:_", "(bool, A, A) A", CostRule::If),
    ("_&&_", "(bool, bool) bool", CostRule::And),
    ("_||_", "(bool, bool) bool", CostRule::Or),
    ("!_ @not_strictly_false", "(bool) bool", CostRule::Unit),
    ("_==_ _!=_", "(A, A) bool", CostRule::Equals),
    ("_+_", "(bytes, bytes) bytes", CostRule::Concat),
    ("_+_", "(double, double) double", CostRule::Unit),
    ("_+_", "(duration, duration) duration", CostRule::Unit),
    ("_+_", "(duration, timestamp) timestamp", CostRule::Unit),
    ("_+_", "(timestamp, duration) timestamp", CostRule::Unit),
    ("_+_", "(int, int) int", CostRule::Unit),
    ("_+_", "(list(A), list(A)) list(A)", CostRule::Add),
    ("_+_", "(string, string) string", CostRule::Concat),
    ("_+_", "(uint, uint) uint", CostRule::Unit),
    ("_/_ _*_", "(double, double) double", CostRule::Unit),
    ("_/_ _*_ _%_", "(int, int) int", CostRule::Unit),
    ("_/_ _*_ _%_", "(uint, uint) uint", CostRule::Unit),
    ("-_", "(double) double", CostRule::Unit),
    ("-_", "(int) int", CostRule::Unit),
    ("_-_", "(double, double) double", CostRule::Unit),
    ("_-_", "(duration, duration) duration", CostRule::Unit),
    ("_-_", "(int, int) int", CostRule::Unit),
    ("_-_", "(timestamp, duration) timestamp", CostRule::Unit),
    ("_-_", "(timestamp, timestamp) duration", CostRule::Unit),
    ("_-_", "(uint, uint) uint", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(bool, bool) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(int, int) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(int, double) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(int, uint) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(uint, uint) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(uint, double) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(uint, int) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(double, double) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(double, int) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(double, uint) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(string, string) bool", CostRule::Order),
    ("_<_ _<=_ _>_ _>=_", "(bytes, bytes) bool", CostRule::Order),
    ("_<_ _<=_ _>_ _>=_", "(timestamp, timestamp) bool", CostRule::Unit),
    ("_<_ _<=_ _>_ _>=_", "(duration, duration) bool", CostRule::Unit),
    ("_[_]", "(list(A), int) A", CostRule::IndexList),
    ("_[_]", "(map(A, B), A) B", CostRule::IndexMap),
    ("_[_]", "(optional(list(V)), int) optional(V)", CostRule::Unit),
    ("_[_]", "(optional(map(K, V)), K) optional(V)", CostRule::Unit),
    ("_[?_]", "(list(V), int) optional(V)", CostRule::Unit),
    ("_[?_]", "(optional(list(V)), int) optional(V)", CostRule::Unit),
    ("_[?_]", "(map(K, V), K) optional(V)", CostRule::Unit),
    ("_[?_]", "(optional(map(K, V)), K) optional(V)", CostRule::Unit),
    ("@in", "(A, list(A)) bool", CostRule::InList),
    ("@in", "(A, map(A, B)) bool", CostRule::Unit),
    ("size", "(bytes) int", CostRule::Unit),
    ("size", "bytes.() int", CostRule::Unit),
    ("size", "(list(A)) int", CostRule::Unit),
    ("size", "list(A).() int", CostRule::Unit),
    ("size", "(map(A, B)) int", CostRule::Unit),
    ("size", "map(A, B).() int", CostRule::Unit),
    ("size", "(string) int", CostRule::Unit),
    ("size", "string.() int", CostRule::Unit),
    ("type", "(A) type(A)", CostRule::Unit),
    ("bool", "(bool) bool", CostRule::Unit),
    ("bool", "(string) bool", CostRule::Unit),
    ("bytes", "(bytes) bytes", CostRule::Unit),
    ("bytes", "(string) bytes", CostRule::BytesOfString),
    ("double", "(double) double", CostRule::Unit),
    ("double", "(int) double", CostRule::Unit),
    ("double", "(string) double", CostRule::Unit),
    ("double", "(uint) double", CostRule::Unit),
    ("duration", "(duration) duration", CostRule::Unit),
    // This overload always fails, and Kubernetes has removed it. It is kept so that stored expressions still compile:
    // they may contain such a call and never evaluate it.
    ("duration", "(int) duration", CostRule::Unit),
    ("duration", "(string) duration", CostRule::Unit),
    ("dyn", "(A) dyn", CostRule::Unit),
    ("int", "(int) int", CostRule::Unit),
    ("int", "(double) int", CostRule::Unit),
    ("int", "(duration) int", CostRule::Unit),
    ("int", "(string) int", CostRule::Unit),
    ("int", "(timestamp) int", CostRule::Unit),
    ("int", "(uint) int", CostRule::Unit),
    ("string", "(string) string", CostRule::Unit),
    ("string", "(bool) string", CostRule::Unit),
    ("string", "(bytes) string", CostRule::StringOfBytes),
    ("string", "(double) string", CostRule::Unit),
    ("string", "(duration) string", CostRule::Unit),
    ("string", "(int) string", CostRule::Unit),
    ("string", "(timestamp) string", CostRule::Unit),
    ("string", "(uint) string", CostRule::Unit),
    ("string", "(net.IP) string", CostRule::Unit),
    ("string", "(net.CIDR) string", CostRule::Unit),
    ("timestamp", "(timestamp) timestamp", CostRule::Unit),
    ("timestamp", "(int) timestamp", CostRule::Unit),
    ("timestamp", "(string) timestamp", CostRule::Unit),
    ("uint", "(uint) uint", CostRule::Unit),
    ("uint", "(double) uint", CostRule::Unit),
    ("uint", "(int) uint", CostRule::Unit),
    ("uint", "(string) uint", CostRule::Unit),
    ("matches", "(string, string) bool", CostRule::GlobalMatches),
    ("lists.range", "(int) list(int)", CostRule::Range),
    ("jsonpatch.escapeKey", "(string) string", CostRule::Parse),
    ("optional.of optional.ofNonZeroValue", "(V) optional(V)", CostRule::Unit),
    ("optional.none", "() optional(V)", CostRule::Unit),
    ("optional.unwrap", "(list(optional(V))) list(V)", CostRule::Unit),
    ("sets.contains sets.intersects", "(list(T), list(T)) bool", CostRule::Sets(1)),
    ("sets.equivalent", "(list(T), list(T)) bool", CostRule::Sets(2)),
    ("strings.quote", "(string) string", CostRule::Quote),
    ("cel.@mapInsert", "(map(K, V), K, V) map(K, V)", CostRule::Unit),
    ("cel.@mapInsert", "(map(K, V), map(K, V)) map(K, V)", CostRule::Unit),
    ("url", "(string) kubernetes.URL", CostRule::ParseUrl),
    ("isURL", "(string) bool", CostRule::Unit),
    ("ip", "(string) net.IP", CostRule::Parse),
    ("isIP isCIDR", "(string) bool", CostRule::Parse),
    ("ip.isCanonical", "(string) bool", CostRule::Canonical),
    ("cidr", "(string) net.CIDR", CostRule::Parse),
    ("quantity", "(string) kubernetes.Quantity", CostRule::Parse),
    ("isQuantity", "(string) bool", CostRule::Parse),
    ("sign", "(kubernetes.Quantity) int", CostRule::Unit),
    ("semver", "(string) kubernetes.Semver", CostRule::Parse),
    ("semver", "(string, bool) kubernetes.Semver", CostRule::Parse),
    ("isSemver", "(string) bool", CostRule::Parse),
    ("isSemver", "(string, bool) bool", CostRule::Parse),
    ("format.named", "(string) optional(kubernetes.NamedFormat)", CostRule::Unit),
    ("format.dns1123Label format.dns1123Subdomain format.dns1035Label", "() kubernetes.NamedFormat", CostRule::Unit),
    ("format.dns1123LabelPrefix format.dns1123SubdomainPrefix format.dns1035LabelPrefix", "() kubernetes.NamedFormat", CostRule::Unit),
    ("format.qualifiedName format.labelValue format.uri format.uuid", "() kubernetes.NamedFormat", CostRule::Unit),
    ("format.byte format.date format.datetime", "() kubernetes.NamedFormat", CostRule::Unit),
];

/// Member functions, which are called as `target.function()`.
#[rustfmt::skip]
const MEMBER_FUNCTIONS: &[SignatureRow] = &[
    ("contains", "string.(string) bool", CostRule::Contains),
    ("endsWith startsWith", "string.(string) bool", CostRule::Affix),
    ("matches", "string.(string) bool", CostRule::Matches),
    ("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", "timestamp.() int", CostRule::Unit),
    ("getFullYear getMonth getDayOfYear getDayOfMonth getDate getDayOfWeek", "timestamp.(string) int", CostRule::Unit),
    ("getHours getMinutes getSeconds getMilliseconds", "timestamp.() int", CostRule::Unit),
    ("getHours getMinutes getSeconds getMilliseconds", "timestamp.(string) int", CostRule::Unit),
    ("getHours getMinutes getSeconds getMilliseconds", "duration.() int", CostRule::Unit),
    ("value", "optional(V).() V", CostRule::Unit),
    ("hasValue", "optional(V).() bool", CostRule::Unit),
    ("or", "optional(V).(optional(V)) optional(V)", CostRule::Unit),
    ("orValue", "optional(V).(V) V", CostRule::Unit),
    ("first last", "list(V).() optional(V)", CostRule::Unit),
    ("unwrapOpt", "list(optional(V)).() list(V)", CostRule::Unit),
    ("indexOf lastIndexOf", "list(A).(A) int", CostRule::Traverse),
    ("indexOf lastIndexOf", "string.(string) int", CostRule::Traverse),
    ("indexOf lastIndexOf", "string.(string, int) int", CostRule::Traverse),
    ("slice", "list(T).(int, int) list(T)", CostRule::Slice),
    ("reverse", "list(T).() list(T)", CostRule::Reverse),
    ("distinct", "list(T).() list(T)", CostRule::Pairs { of_text: false }),
    ("flatten", "list(list(T)).() list(T)", CostRule::Flatten),
    ("flatten", "list(dyn).(int) list(dyn)", CostRule::Flatten),
    ("charAt", "string.(int) string", CostRule::Unit),
    ("lowerAscii upperAscii trim", "string.() string", CostRule::ParseTarget),
    ("substring", "string.(int) string", CostRule::ParseTarget),
    ("substring", "string.(int, int) string", CostRule::ParseTarget),
    ("replace", "string.(string, string) string", CostRule::Replace),
    ("replace", "string.(string, string, int) string", CostRule::Replace),
    ("split", "string.(string) list(string)", CostRule::Split),
    ("split", "string.(string, int) list(string)", CostRule::Split),
    ("format", "string.(list(dyn)) string", CostRule::Format),
    ("join", "list(string).() string", CostRule::Join),
    ("join", "list(string).(string) string", CostRule::Join),
    ("find", "string.(string) string", CostRule::Find),
    ("findAll", "string.(string) list(string)", CostRule::Find),
    ("findAll", "string.(string, int) list(string)", CostRule::Find),
    ("getScheme getHost getHostname getPort getEscapedPath", "kubernetes.URL.() string", CostRule::Unit),
    ("getQuery", "kubernetes.URL.() map(string, list(string))", CostRule::Unit),
    ("family", "net.IP.() int", CostRule::Unit),
    ("isUnspecified isLoopback isLinkLocalMulticast", "net.IP.() bool", CostRule::Unit),
    ("isLinkLocalUnicast isGlobalUnicast", "net.IP.() bool", CostRule::Unit),
    ("containsIP", "net.CIDR.(string) bool", CostRule::ContainsIpString),
    ("containsIP", "net.CIDR.(net.IP) bool", CostRule::ContainsIp),
    ("containsCIDR", "net.CIDR.(string) bool", CostRule::ContainsCidrString),
    ("containsCIDR", "net.CIDR.(net.CIDR) bool", CostRule::ContainsCidr),
    ("ip", "net.CIDR.() net.IP", CostRule::Unit),
    ("prefixLength", "net.CIDR.() int", CostRule::Unit),
    ("masked", "net.CIDR.() net.CIDR", CostRule::Unit),
    ("isGreaterThan isLessThan", "kubernetes.Quantity.(kubernetes.Quantity) bool", CostRule::Unit),
    ("compareTo", "kubernetes.Quantity.(kubernetes.Quantity) int", CostRule::Unit),
    ("asApproximateFloat", "kubernetes.Quantity.() double", CostRule::Unit),
    ("asInteger", "kubernetes.Quantity.() int", CostRule::Unit),
    ("isInteger", "kubernetes.Quantity.() bool", CostRule::Unit),
    ("add sub", "kubernetes.Quantity.(kubernetes.Quantity) kubernetes.Quantity", CostRule::Unit),
    ("add sub", "kubernetes.Quantity.(int) kubernetes.Quantity", CostRule::Unit),
    ("isGreaterThan isLessThan", "kubernetes.Semver.(kubernetes.Semver) bool", CostRule::Unit),
    ("compareTo", "kubernetes.Semver.(kubernetes.Semver) int", CostRule::Unit),
    ("major minor patch", "kubernetes.Semver.() int", CostRule::Unit),
    ("validate", "kubernetes.NamedFormat.(string) optional(list(string))", CostRule::Validate),
    ("path", "kubernetes.authorization.Authorizer.(string) kubernetes.authorization.PathCheck", CostRule::Unit),
    ("group", "kubernetes.authorization.Authorizer.(string) kubernetes.authorization.GroupCheck", CostRule::Unit),
    ("serviceAccount", "kubernetes.authorization.Authorizer.(string, string) kubernetes.authorization.Authorizer", CostRule::Unit),
    ("resource", "kubernetes.authorization.GroupCheck.(string) kubernetes.authorization.ResourceCheck", CostRule::Unit),
    ("subresource namespace name", "kubernetes.authorization.ResourceCheck.(string) kubernetes.authorization.ResourceCheck", CostRule::Unit),
    ("fieldSelector labelSelector", "kubernetes.authorization.ResourceCheck.(string) kubernetes.authorization.ResourceCheck", CostRule::Selector),
    ("check", "kubernetes.authorization.PathCheck.(string) kubernetes.authorization.Decision", CostRule::Authorize),
    ("check", "kubernetes.authorization.ResourceCheck.(string) kubernetes.authorization.Decision", CostRule::Authorize),
    ("errored allowed", "kubernetes.authorization.Decision.() bool", CostRule::Unit),
    ("error reason", "kubernetes.authorization.Decision.() string", CostRule::Unit),
];

/// List functions with one overload per element type.
#[rustfmt::skip]
const LIST_FUNCTIONS: [(&str, &str, &str, CostRule); 7] = [
    ("int uint double bool duration timestamp", "list(T).() list(T)", "sort", CostRule::Pairs { of_text: false }),
    ("string bytes", "list(T).() list(T)", "sort", CostRule::Pairs { of_text: true }),
    ("int uint double bool duration timestamp", "list(A).(list(T)) list(A)", "@sortByAssociatedKeys", CostRule::Pairs { of_text: false }),
    ("string bytes", "list(A).(list(T)) list(A)", "@sortByAssociatedKeys", CostRule::Pairs { of_text: true }),
    ("int uint double bool duration timestamp string bytes", "list(T).() bool", "isSorted", CostRule::Traverse),
    ("int uint double duration", "list(T).() T", "sum", CostRule::Traverse),
    ("int uint double bool duration timestamp string bytes", "list(T).() T", "max min", CostRule::Traverse),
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

/// Resolves a type name in an expression, such as `int` in `type(x) == int`.
pub fn type_by_name(name: &str) -> Option<Type> {
    Some(match name {
        "google.protobuf.Duration" => Type::Duration,
        "google.protobuf.Timestamp" => Type::Timestamp,
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "null_type" => Type::Null,
        "type" => Type::Type(None),
        "optional_type" => Type::optional(Type::Dyn),
        "bool" | "bytes" | "double" | "int" | "string" | "uint" | "net.IP" | "net.CIDR" => {
            SignatureParser(name).parse_type()
        }
        _ => return None,
    })
}

fn parse_overload(signature: &str, rule: CostRule) -> Overload {
    let mut reader = SignatureParser(signature);
    let mut args = Vec::new();
    let member = !signature.starts_with('(');
    if member {
        args.push(reader.parse_type());
        reader.consume_prefix(".");
    }
    reader.consume_prefix("(");
    while !reader.consume_prefix(")") {
        args.push(reader.parse_type());
        reader.consume_prefix(", ");
    }
    reader.consume_prefix(" ");
    let result = reader.parse_type();
    let words: Vec<&str> = signature.split(|c: char| !c.is_ascii_alphanumeric() && c != '.').collect();
    let letters = ('A'..='Z').filter(|letter| words.iter().any(|word| word.chars().eq([*letter]))).collect();
    Overload { member, args, result, type_params: letters, rule }
}

/// Reads the types of a signature.
struct SignatureParser<'a>(&'a str);

impl SignatureParser<'_> {
    fn consume_prefix(&mut self, text: &str) -> bool {
        let rest = self.0.strip_prefix(text);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn parse_type(&mut self) -> Type {
        if let Some(name) = LIBRARY_TYPES.into_iter().find(|name| self.consume_prefix(name)) {
            return Type::Library(name);
        }
        let end = self.0.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(self.0.len());
        let (word, rest) = self.0.split_at(end);
        self.0 = rest;
        let mut inner = || {
            self.consume_prefix("(");
            let inner = self.parse_type();
            if !self.consume_prefix(", ") {
                self.consume_prefix(")");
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
        let overloads = find_overloads(name).unwrap_or_default().iter();
        overloads.map(|o| format!("{} ({}) -> {} {:?}", o.member, list(&o.args), o.result, o.type_params)).collect()
    }

    #[test]
    fn signatures_are_read() {
        assert_eq!(show("getQuery"), ["true (kubernetes.URL) -> map(string, list(string)) []"]);
        assert_eq!(show("@in"), ["false (A, list(A)) -> bool ['A']", "false (A, map(A, B)) -> bool ['A', 'B']"]);
        assert_eq!(show("sum")[1], "true (list(uint)) -> uint []");
        assert_eq!(show("optional.none"), ["false () -> optional_type(V) ['V']"]);
        assert!(find_overloads("authorizer").is_none());
    }

    /// Every word in a signature must be a known type, because an unknown word would be parsed as a type parameter.
    #[test]
    fn only_capital_letters_are_parameters() {
        for (_, signature, rule) in GLOBAL_FUNCTIONS.iter().chain(MEMBER_FUNCTIONS) {
            let overload = parse_overload(signature, *rule);
            for t in overload.args.iter().chain([&overload.result]) {
                if let Type::Param(Param::Letter(letter)) = t {
                    assert!(letter.is_ascii_uppercase(), "{signature}");
                }
            }
        }
    }
}
