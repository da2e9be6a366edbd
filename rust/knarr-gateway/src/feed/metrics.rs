//! The metrics of a server's feeds. Their subscriptions also count as watches.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use knarr_feed::Kind;
use knarr_metrics::{write_header, write_sample};

#[derive(Default)]
pub struct FeedMetrics {
    pub open: AtomicU32,
    pub sent_bytes: AtomicU64,
    /// The ticks and snapshots that were encoded, indexed by [`Kind`].
    pub ticks: [AtomicU64; 3],
    pub snapshots: [AtomicU64; 3],
}

impl FeedMetrics {
    pub fn write(&self, out: &mut String) {
        write_header(out, "knarr_feeds", "gauge", "Open feeds of nodes.");
        write_sample(out, "knarr_feeds", "", self.open.load(Relaxed));
        write_header(out, "knarr_feed_sent_bytes_total", "counter", "Bytes sent in feeds.");
        write_sample(out, "knarr_feed_sent_bytes_total", "", self.sent_bytes.load(Relaxed));
        for (name, help, counts) in [
            ("knarr_feed_ticks_total", "Differences of a table, each encoded once for all feeds.", &self.ticks),
            ("knarr_feed_snapshots_total", "Snapshots of a table, each encoded once for all feeds.", &self.snapshots),
        ] {
            write_header(out, name, "counter", help);
            for (kind, count) in Kind::ALL.into_iter().zip(counts) {
                write_sample(out, name, &format!("resource=\"{}\"", kind.plural()), count.load(Relaxed));
            }
        }
    }
}
