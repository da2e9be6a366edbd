//! `cargo bench -p knarr-schema`: the cost of updating managedFields for a kubelet's status patch, on a 2 kB pod with
//! three managers.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a benchmark may panic and read the clock")]

use std::time::{Duration, Instant};

use knarr_base::WallTime;
use knarr_schema::ownership::{Manager, Schema, update};
use knarr_value::{TypeTable, Value, json};

const NOW: WallTime = WallTime(4_000_000_000_000_000);
const ROUNDS: u32 = 100;

fn main() {
    let types = TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).unwrap();
    let id = types.id("io.k8s.api.core.v1.Pod").unwrap();
    let live = json::parse(include_bytes!("../testdata/pod.json")).unwrap().value;
    let mut new = live.clone();
    let conditions = new.path_mut(&["status", "conditions"]).and_then(Value::as_list_mut).unwrap();
    conditions[1].set_path(&["status"], "True");
    conditions[1].set_path(&["lastTransitionTime"], "2026-01-01T00:00:00Z");
    let kubelet = Manager::new("kubelet", "status", "v1");
    let mut best = Duration::MAX;
    for _ in 0..20 {
        let patched = vec![new.clone(); ROUNDS as usize];
        let start = Instant::now();
        for pod in patched {
            std::hint::black_box(update(Schema::new(&types, id), Some(&live), pod, &kubelet, NOW));
        }
        best = best.min(start.elapsed() / ROUNDS);
    }
    println!("managedFields of a status patch: {best:?}");
}
