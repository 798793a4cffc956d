//! gRPC request metrics, with etcd's names and labels. Every method's counters exist from the start,
//! so a call takes no lock and allocates nothing.

use std::sync::LazyLock;
use std::time::Duration;

use axum::http::HeaderMap;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use quorate_metrics::{Collect, Counter, Histogram, Labels, Scrape};
use tonic::Code;

use super::LATENCY_BOUNDS;
use crate::middleware::is_stream;

/// `grpc_code` label values in Go's spelling, indexed by status code.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// All served methods, sorted by path. The first entry is the catch-all for unknown paths.
static METHODS: LazyLock<Vec<Method>> = LazyLock::new(methods);

#[derive(Default)]
struct Method {
    path: String,
    service: String,
    name: String,
    streams_requests: bool,
    streams_responses: bool,
}

fn methods() -> Vec<Method> {
    let encoded = [
        quorate_proto::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    // An invalid descriptor set already fails server startup, because reflection decodes them too.
    let sets = encoded.into_iter().filter_map(|bytes| FileDescriptorSet::decode(bytes).ok());
    let mut all =
        vec![Method { service: "other".into(), name: "other".into(), ..Method::default() }];
    for file in sets.flat_map(|set| set.file) {
        for descriptor in &file.service {
            let service = format!("{}.{}", file.package(), descriptor.name());
            all.extend(descriptor.method.iter().map(|method| Method {
                path: format!("/{service}/{}", method.name()),
                service: service.clone(),
                name: method.name().to_owned(),
                streams_requests: method.client_streaming(),
                streams_responses: method.server_streaming(),
            }));
        }
    }
    all.sort_by(|a, b| a.path.cmp(&b.path));
    all
}

impl Method {
    fn labels(&'static self) -> Labels<3> {
        let kind = match (self.streams_requests, self.streams_responses) {
            (false, false) => "unary",
            (true, false) => "client_stream",
            (false, true) => "server_stream",
            (true, true) => "bidi_stream",
        };
        [
            ("grpc_method", self.name.as_str()),
            ("grpc_service", self.service.as_str()),
            ("grpc_type", kind),
        ]
    }
}

/// An index into [`METHODS`].
#[derive(Clone, Copy)]
pub(super) struct MethodId(usize);

impl MethodId {
    pub(super) fn streams_responses(self) -> bool {
        METHODS[self.0].streams_responses
    }
}

/// The status code in headers or trailers.
pub(super) fn code(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

#[derive(Debug)]
struct MethodMetrics {
    started: Counter,
    handled: [Counter; CODES.len()],
    latency: Histogram,
}

/// Per-method metrics, indexed like [`METHODS`].
#[derive(Debug)]
pub(super) struct GrpcMetrics(Vec<MethodMetrics>);

impl Default for GrpcMetrics {
    fn default() -> Self {
        let unused = |_| MethodMetrics {
            started: Counter::default(),
            handled: Default::default(),
            latency: Histogram::new(LATENCY_BOUNDS),
        };
        Self((0..METHODS.len()).map(unused).collect())
    }
}

impl GrpcMetrics {
    /// Counts the start of a call.
    pub(super) fn start(&self, path: &str) -> MethodId {
        let index = METHODS.binary_search_by(|method| method.path.as_str().cmp(path)).unwrap_or(0);
        self.0[index].started.inc();
        MethodId(index)
    }

    /// Counts a finished call. `took` is `None` for streams.
    pub(super) fn record(&self, MethodId(index): MethodId, code: Code, took: Option<Duration>) {
        self.0[index].handled[code as usize].inc();
        if let Some(took) = took {
            self.0[index].latency.observe(took);
        }
    }
}

impl Collect for GrpcMetrics {
    /// Methods that were never called and codes that never occurred have no series.
    fn write_metrics(&self, scrape: &mut Scrape) {
        let methods: &'static [Method] = &METHODS;
        let called =
            || methods.iter().zip(&self.0).filter(|(_, metrics)| metrics.started.get() > 0);
        scrape.series(
            "grpc_server_started_total",
            "gRPC calls started, by grpc_method, grpc_service and grpc_type.",
            called().map(|(method, metrics)| (method.labels(), metrics.started.clone())),
        );
        let handled = called().flat_map(|(method, metrics)| {
            let codes =
                CODES.into_iter().zip(&metrics.handled).filter(|(_, count)| count.get() > 0);
            codes
                .map(move |(code, count)| (([("grpc_code", code)], method.labels()), count.clone()))
        });
        let help = "gRPC calls ended, by grpc_code, grpc_method, grpc_service and grpc_type.";
        scrape.series("grpc_server_handled_total", help, handled);
        let unary = called().filter(|(method, _)| !is_stream(&method.path));
        scrape.series(
            "grpc_server_handling_seconds",
            "Latency of gRPC calls other than streams and locks, until the response starts.",
            unary.map(|(method, metrics)| (method.labels(), metrics.latency.clone())),
        );
    }
}
