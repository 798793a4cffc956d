//! `/metrics/cadvisor`, with cAdvisor's metric names and labels. Queries tell the levels apart by
//! empty labels: a pod has no `container` and no `image`, and the machine has `id="/"`.

use quorate_metrics::Kind::{Counter, Gauge};
use quorate_metrics::{Kind, Sample, Scrape};
use quorate_resources::CgroupUsage;
use quorate_runtime::{ContainerInfo, PodRef};

use super::procfs::{Interface, Traffic};
use super::seconds;
use super::snapshot::{Disk, PodStats, Snapshot};

/// The period of CPU quotas, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

type Labels = Vec<(&'static str, String)>;

/// The subject of a time series: the machine, a pod, a sandbox or a container.
#[derive(Default)]
struct Subject<'a> {
    /// The path of the cgroup.
    id: &'a str,
    pod: Option<&'a PodRef>,
    record: Option<&'a ContainerInfo>,
    /// Usage in which only the CPU time and working set are guaranteed to be valid.
    usage: Option<CgroupUsage>,
    /// Usage read from a cgroup, in which all fields are valid.
    cgroup: Option<CgroupUsage>,
    network: &'a [Interface],
    /// The file systems that the subject writes to, and the bytes that it uses on each.
    disks: Vec<(&'a Disk, u64)>,
}

impl<'a> Subject<'a> {
    /// Builds a sample with the subject's labels plus `extra`.
    fn sample<V>(&self, extra: &[(&'static str, &str)], value: V) -> Sample<Labels, V> {
        let (record, pod) = (self.record, self.pod);
        let own = [
            ("container", record.map_or("", |record| record.container.as_str())),
            ("id", self.id),
            ("image", record.map_or("", |record| record.image.as_str())),
            ("name", record.map_or("", |record| record.id.as_str())),
            ("namespace", pod.map_or("", |pod| pod.namespace.as_str())),
            ("pod", pod.map_or("", |pod| pod.name.as_str())),
        ];
        let labels = own.iter().chain(extra).map(|&(name, text)| (name, text.to_owned()));
        Sample(labels.collect(), value)
    }

    /// The container's record; `None` unless the subject is a non-sandbox container.
    fn container(&self) -> Option<&'a ContainerInfo> {
        self.usage.and(self.record)
    }

    /// The cgroup's usage, if a CPU quota applies.
    fn limited(&self) -> Option<CgroupUsage> {
        let quota = self.record.is_some_and(|record| record.resources.cpu.quota.is_some());
        self.cgroup.filter(|usage| quota || usage.cpu_periods > 0)
    }
}

struct Writer<'a> {
    scrape: Scrape,
    subjects: Vec<Subject<'a>>,
}

/// Renders the response body.
pub fn metrics(snapshot: &Snapshot) -> String {
    let mut subjects = vec![machine(snapshot)];
    for pod in &snapshot.pods {
        add_pod(&mut subjects, pod, snapshot.node.image_fs.as_ref());
    }
    let mut writer = Writer { scrape: Scrape::default(), subjects };
    writer.cpu();
    writer.memory();
    writer.specs();
    writer.network("receive", |interface| interface.received);
    writer.network("transmit", |interface| interface.transmitted);
    writer.disks();
    let now = snapshot.time.as_second() as f64;
    let help = "Time of this measurement, in Unix time.";
    writer.family("container_last_seen", Gauge, help, |_| Some(now));
    let (mut scrape, capacity) = (writer.scrape, snapshot.node.capacity);
    scrape.gauge("machine_cpu_cores", "Logical CPUs.", capacity.cpu_millis as f64 / 1e3);
    scrape.gauge("machine_memory_bytes", "Memory capacity.", capacity.memory_bytes);
    scrape.finish()
}

fn machine(snapshot: &Snapshot) -> Subject<'_> {
    let node = &snapshot.node;
    let disks = node.node_fs.iter().chain(&node.image_fs).map(|disk| (disk, disk.usage.used));
    let mut disks: Vec<(&Disk, u64)> = disks.collect();
    disks.dedup_by(|a, b| a.0.device == b.0.device);
    let usage = Some(snapshot.node_usage());
    Subject { id: "/", usage, network: &node.network, disks, ..Subject::default() }
}

fn add_pod<'a>(subjects: &mut Vec<Subject<'a>>, stats: &'a PodStats, image_fs: Option<&'a Disk>) {
    let pod = Some(&stats.pod);
    if let Some((id, usage)) = &stats.cgroup {
        let usage = Some(*usage);
        subjects.push(Subject { id, pod, usage, cgroup: usage, ..Subject::default() });
    }
    if let Some(sandbox) = &stats.sandbox {
        let (record, network) = (Some(sandbox), stats.network.as_slice());
        subjects.push(Subject { id: &sandbox.id, pod, record, network, ..Subject::default() });
    }
    for container in &stats.containers {
        let record = &container.record;
        let layer = stats.storage.as_ref().and_then(|s| s.layers.get(&record.container).copied());
        subjects.push(Subject {
            id: container.cgroup.as_deref().unwrap_or(&record.id),
            pod,
            record: Some(record),
            usage: Some(container.usage),
            cgroup: container.cgroup.is_some().then_some(container.usage),
            network: &[],
            disks: image_fs.zip(layer).into_iter().collect(),
        });
    }
}

impl Writer<'_> {
    /// Adds a metric with one sample for each subject that has a value.
    fn family(
        &mut self,
        name: &str,
        kind: Kind,
        help: &str,
        value: impl Fn(&Subject<'_>) -> Option<f64>,
    ) {
        let samples = self.subjects.iter().filter_map(|s| Some(s.sample(&[], value(s)?)));
        self.scrape.family(name, kind, help, samples);
    }

    fn cpu(&mut self) {
        let used = self
            .subjects
            .iter()
            .filter_map(|s| Some(s.sample(&[("cpu", "total")], seconds(s.usage?.cpu_nanos))));
        self.scrape.family("container_cpu_usage_seconds_total", Counter, "CPU time used.", used);
        let (name, help) = ("container_cpu_cfs_periods_total", "Elapsed CPU quota periods.");
        self.family(name, Counter, help, |s| Some(s.limited()?.cpu_periods as f64));
        let (name, help) = ("container_cpu_cfs_throttled_periods_total", "Throttled periods.");
        self.family(name, Counter, help, |s| Some(s.limited()?.throttled_periods as f64));
        let (name, help) = ("container_cpu_cfs_throttled_seconds_total", "Time spent throttled.");
        self.family(name, Counter, help, |s| Some(seconds(s.limited()?.throttled_nanos)));
        self.family("container_threads", Gauge, "Threads.", |s| Some(s.cgroup?.pids as f64));
    }

    fn memory(&mut self) {
        let (name, help) = ("container_memory_working_set_bytes", "Working set.");
        self.family(name, Gauge, help, |s| Some(s.usage?.working_set_bytes as f64));
        let (name, help) = ("container_memory_usage_bytes", "Memory in use, page cache included.");
        self.family(name, Gauge, help, |s| Some(s.cgroup?.memory_bytes as f64));
        let (name, help) = ("container_memory_rss", "Anonymous memory, in bytes.");
        self.family(name, Gauge, help, |s| Some(s.cgroup?.rss_bytes as f64));
        let (name, help) = ("container_memory_cache", "Page cache, in bytes.");
        self.family(name, Gauge, help, |s| Some(s.cgroup?.cache_bytes as f64));
        let labels = |kind: &'static str| [("failure_type", kind), ("scope", "hierarchy")];
        let measured = self.subjects.iter().filter_map(|s| Some((s, s.cgroup?)));
        let faults = measured.flat_map(|(s, cgroup)| {
            [
                s.sample(&labels("pgfault"), cgroup.page_faults),
                s.sample(&labels("pgmajfault"), cgroup.major_page_faults),
            ]
        });
        self.scrape.family("container_memory_failures_total", Counter, "Page faults.", faults);
    }

    fn specs(&mut self) {
        let (name, help) = ("container_spec_cpu_period", "CPU quota period, in microseconds.");
        self.family(name, Gauge, help, |s| s.container().map(|_| CPU_PERIOD));
        let (name, help) = ("container_spec_cpu_quota", "CPU time per period, in microseconds.");
        self.family(name, Gauge, help, |s| Some(s.container()?.resources.cpu.quota? as f64));
        let (name, help) = ("container_spec_cpu_shares", "CPU weight; 1024 is one core.");
        self.family(name, Gauge, help, |s| Some(s.container()?.resources.cpu.shares? as f64));
        let (name, help) = ("container_spec_memory_limit_bytes", "Memory limit; 0 if unlimited.");
        self.family(name, Gauge, help, |s| match s.container() {
            Some(record) => Some(record.resources.memory_limit.unwrap_or(0) as f64),
            None => Some(s.cgroup?.memory_limit.unwrap_or(0) as f64),
        });
        let (name, help) = ("container_start_time_seconds", "Start, in Unix time.");
        self.family(name, Gauge, help, |s| Some(s.record?.started_at?.as_second() as f64));
    }

    fn network(&mut self, direction: &str, traffic: fn(&Interface) -> Traffic) {
        let mut counter = |suffix: &str, what: &str, value: fn(Traffic) -> u64| {
            let name = format!("container_network_{direction}_{suffix}_total");
            let samples = self.subjects.iter().flat_map(|subject| {
                subject.network.iter().map(move |interface| {
                    let labels = [("interface", interface.name.as_str())];
                    subject.sample(&labels, value(traffic(interface)))
                })
            });
            self.scrape.family(&name, Counter, &format!("{what} on {direction}."), samples);
        };
        counter("bytes", "Bytes", |traffic| traffic.bytes);
        counter("packets", "Packets", |traffic| traffic.packets);
        counter("errors", "Errors", |traffic| traffic.errors);
        counter("packets_dropped", "Packets dropped", |traffic| traffic.dropped);
    }

    fn disks(&mut self) {
        let mut gauge = |name: &str, help: &str, value: fn(&Disk, u64) -> u64| {
            let samples = self.subjects.iter().flat_map(|subject| {
                subject.disks.iter().map(move |&(disk, used)| {
                    subject.sample(&[("device", disk.device.as_str())], value(disk, used))
                })
            });
            self.scrape.family(name, Gauge, help, samples);
        };
        gauge("container_fs_usage_bytes", "Space used on the file system.", |_, used| used);
        gauge("container_fs_limit_bytes", "Size of the file system.", |d, _| d.usage.capacity);
        gauge("container_fs_inodes_total", "Inodes of the file system.", |d, _| d.usage.inodes);
        gauge("container_fs_inodes_free", "Free inodes.", |d, _| d.usage.inodes_free);
    }
}
