//! Code generated from `proto/`: messages, clients and servers of Quorate's, etcd's and CSI's gRPC services,
//! and the descriptors of Kubernetes' protobuf messages.

mod codec;
pub mod cursor;
pub mod failover;
mod struct_limit;

/// The public API, `quorate.v1`.
#[allow(missing_docs, unused_qualifications, rust_2018_idioms, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("quorate.v1");
}

impl v1::Member {
    /// The leader priority of a master that sets none.
    pub const DEFAULT_PRIORITY: u32 = 50;

    /// Its leader priority, which earlier releases do not report.
    #[must_use]
    pub fn priority(&self) -> u32 {
        self.leader_priority.unwrap_or(Self::DEFAULT_PRIORITY)
    }
}

/// Between masters: Raft, forwarding, snapshots. Not an API.
#[allow(missing_docs, unused_qualifications, rust_2018_idioms, clippy::all, clippy::pedantic)]
pub mod peer {
    tonic::include_proto!("quorate.peer.v1");
}

/// The Container Storage Interface: the Identity and Node services of a driver.
#[allow(missing_docs, unused_qualifications, rust_2018_idioms, clippy::all, clippy::pedantic)]
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// The kubelet's plugin registration, through which a CSI driver announces its socket.
#[allow(missing_docs, unused_qualifications, rust_2018_idioms, clippy::all, clippy::pedantic)]
pub mod plugin_registration {
    tonic::include_proto!("pluginregistration");
}

/// The kubelet's device plugin API.
#[allow(missing_docs, unused_qualifications, rust_2018_idioms, clippy::all, clippy::pedantic)]
pub mod device_plugin {
    tonic::include_proto!("v1beta1");
}

/// etcd's v3 API: the same messages on the wire, in `.proto` files of our own. One module per
/// package, named as etcd names it.
#[allow(missing_docs, unused_qualifications, rust_2018_idioms, clippy::all, clippy::pedantic)]
pub mod etcd {
    /// Keys, values and events.
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    /// Users, roles and permissions.
    pub mod authpb {
        tonic::include_proto!("authpb");
    }
    /// The services KV, Watch, Lease, Cluster, Maintenance and Auth.
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    /// The service Election.
    pub mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
    /// The service Lock.
    pub mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }
}

impl etcd::etcdserverpb::WatchResponse {
    /// The events, which the message holds encoded (`build.rs` says why).
    ///
    /// # Errors
    /// When one of them is not a valid event.
    pub fn decode_events(&self) -> Result<Vec<etcd::mvccpb::Event>, prost::DecodeError> {
        self.events.iter().cloned().map(prost::Message::decode).collect()
    }
}

/// Descriptors of the public APIs, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/public.bin"));

/// Descriptors of Kubernetes' messages, for which no code is generated.
pub const KUBERNETES_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/kubernetes.bin"));
