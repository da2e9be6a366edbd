//! How long expressions take: `cargo run --release -p knarr-cel --example speed`. Prints nanoseconds for compiling and for
//! one evaluation, and the cost.

use knarr_cel::schema::{Decl, ListType, Property};
use knarr_cel::{Expression, Val, Variable};
use knarr_value::{Value, value};
use std::sync::Arc;

const EXPRESSIONS: [&str; 7] = [
    "self.replicas <= self.maxReplicas",
    "!has(self.name) || self.name.startsWith('web')",
    "self.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
    "self.mode in ['on', 'off']",
    "self.ports.all(p, p.port > 0 && p.port < 65536)",
    "self.ports.all(p, self.ports.exists_one(q, q.name == p.name))",
    "'%s has %d'.format([self.name, self.replicas]) == 'web has 3'",
];

#[allow(clippy::disallowed_methods)] // A benchmark needs the real clock.
fn nanoseconds(times: u32, mut run: impl FnMut()) -> f64 {
    let start = std::time::Instant::now();
    (0..times).for_each(|_| run());
    start.elapsed().as_secs_f64() * 1e9 / f64::from(times)
}

fn main() {
    let property = |name, decl: Decl| Property { name, decl: Arc::new(decl), always_present: true };
    let text = || Decl::string("", Some(63), None);
    let port = Decl::object([property("name", text()), property("port", Decl::int())]);
    let root = Arc::new(Decl::object([
        property("replicas", Decl::int()),
        property("maxReplicas", Decl::int()),
        property("name", text()),
        property("mode", text()),
        property("ports", Decl::list(Arc::new(port), Some(20), ListType::Atomic)),
    ]));
    let ports: Value = (0..10).map(|i| value!({"name": format!("port-{i}"), "port": 80 + i})).collect();
    let object = value!({"replicas": 3, "maxReplicas": 5, "name": "web", "mode": "on", "ports": ports});
    println!("{:>9} {:>9} {:>6}  expression", "compile", "evaluate", "cost");
    for source in EXPRESSIONS {
        let compile = || Expression::compile(source, &[Variable { name: "self", decl: root.clone(), optional: false }]);
        let expression = match compile() {
            Ok(expression) => expression,
            Err(why) => panic!("{why}"),
        };
        let evaluate = || expression.evaluate(Val::from_typed_json(&object, &root).into_iter().collect(), 1_000_000);
        let compiled = nanoseconds(1_000, || drop(std::hint::black_box(compile())));
        let evaluated = nanoseconds(100_000, || drop(std::hint::black_box(evaluate())));
        println!("{compiled:>6.0} ns {evaluated:>6.0} ns {:>6}  {source}", evaluate().cost);
    }
}
