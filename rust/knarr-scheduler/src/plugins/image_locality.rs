//! ImageLocality: prefers nodes that already have the pod's images. Larger images count more. An image counts less
//! if few nodes have it, so that the pods using the image do not all end up on those few nodes.

use knarr_value::Str;

use super::SCORE_MAX;
use crate::nodes::{Nodes, Ordinal};

const MIB: i64 = 1024 * 1024;
/// A node scores 0 if the weighted total size of the pod's images on that node is below this (`minThreshold`).
const SIZE_MIN: i64 = 23 * MIB;
/// The image size per container at which the score is highest (`maxContainerThreshold`).
const SIZE_MAX: i64 = 1000 * MIB;

/// Writes the scores of the nodes. Returns whether any is above 0.
pub fn score(nodes: &Nodes, images: &[Str], feasible: &[Ordinal], scores: &mut Vec<i64>) -> bool {
    let known = images.iter().filter_map(|name| nodes.images.get(name));
    let scaled = known.map(|image| (image, (image.bytes as f64 * (image.count as f64 / nodes.len() as f64)) as i64));
    let scaled: Vec<_> = scaled.collect();
    if scaled.iter().map(|(_, bytes)| bytes).sum::<i64>() <= SIZE_MIN {
        return false;
    }
    let most = SIZE_MAX * images.len() as i64;
    scores.clear();
    scores.extend(feasible.iter().map(|at| {
        let there = scaled.iter().filter(|(image, _)| image.nodes.contains(at.index()));
        let sum: i64 = there.map(|(_, bytes)| bytes).sum();
        SCORE_MAX * (sum.clamp(SIZE_MIN, most) - SIZE_MIN) / (most - SIZE_MIN)
    }));
    true
}
