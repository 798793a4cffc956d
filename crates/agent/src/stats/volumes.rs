//! The kubelet's `kubelet_volume_stats_*` metrics, for PVCs whose CSI driver reports statistics.

use quorate_csi::Usage;
use quorate_metrics::{Kind, Sample, Scrape};

type Read = fn(&Usage) -> Option<u64>;

const FAMILIES: [(&str, &str, Read); 6] = [
    ("capacity_bytes", "Size of a volume.", |usage| Some(usage.bytes?.total)),
    ("used_bytes", "Used space in a volume.", |usage| Some(usage.bytes?.used)),
    ("available_bytes", "Free space in a volume.", |usage| Some(usage.bytes?.available)),
    ("inodes", "Inodes of a volume.", |usage| Some(usage.inodes?.total)),
    ("inodes_used", "Used inodes of a volume.", |usage| Some(usage.inodes?.used)),
    ("inodes_free", "Free inodes of a volume.", |usage| Some(usage.inodes?.available)),
];

/// Renders the statistics of PVCs, which are given by namespace and name.
pub fn metrics(claims: &[((String, String), Usage)]) -> String {
    let mut scrape = Scrape::default();
    for (name, help, read) in FAMILIES {
        let samples = claims.iter().filter_map(|((namespace, claim), usage)| {
            let labels =
                [("namespace", namespace.clone()), ("persistentvolumeclaim", claim.clone())];
            Some(Sample(labels, read(usage)?))
        });
        scrape.family(&format!("kubelet_volume_stats_{name}"), Kind::Gauge, help, samples);
    }
    scrape.finish()
}
