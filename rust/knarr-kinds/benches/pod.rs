//! `cargo bench -p knarr-kinds`: the cost of decoding, defaulting and validating a pod.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a benchmark may panic and read the clock")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use knarr_schema::CompiledKind;
use knarr_value::json;
use knarr_value::types::TypeTable;

const POD: &[u8] = br#"{"metadata":{"name":"p-000001","namespace":"default","labels":{"app":"kload","shard":"1"}},"spec":{"containers":[{"name":"c","image":"registry.k8s.io/pause:3.10.1","env":[{"name":"A","value":"b"},{"name":"POD","valueFrom":{"fieldRef":{"fieldPath":"metadata.name"}}}],"resources":{"requests":{"cpu":"10m","memory":"16Mi"}}}],"schedulerName":"none"},"status":{}}"#;
const ROUNDS: u32 = 5_000;

fn main() {
    let types = Arc::new(TypeTable::load(include_bytes!("../../../python/knarr/api/_tables/types.json.zz")).unwrap());
    let kinds: serde_json::Value = serde_json::from_str(include_str!("../testdata/kinds.json")).unwrap();
    let declaration = serde_json::to_vec(&kinds["v1/Pod"]).unwrap();
    let kind = CompiledKind::compile(&declaration, &types, &knarr_kinds::library()).unwrap();
    let mut best = Duration::MAX;
    for _ in 0..5 {
        let bodies = vec![json::parse(POD).unwrap().value; ROUNDS as usize];
        let start = Instant::now();
        for body in bodies {
            let mut pod = kind.decode(body).unwrap().value;
            kind.apply_defaults(&mut pod);
            kind.prepare_create(&mut pod);
            assert!(kind.validate_create(&pod).is_empty());
        }
        best = best.min(start.elapsed() / ROUNDS);
    }
    println!("decode, default, prepare and validate a pod: {best:?}");
}
