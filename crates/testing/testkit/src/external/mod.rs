//! Wrappers for third-party programs that tests run against Quorate or compare it with.

pub mod certificates;
pub mod daemon;
pub mod etcd;
pub mod etcdctl;
pub mod helm;
pub mod kube_apiserver;
pub mod kubectl;
pub mod pebble;
pub mod pinned;
pub mod traefik;
