//! Controllers that publish the state of the ClusterIP allocator as ServiceCIDR and IPAddress
//! objects. The allocator never reads these, so a write of a Service does not wait for them.

mod ip_addresses;
mod service_cidrs;

pub(crate) use ip_addresses::IpAddresses;
pub(crate) use service_cidrs::ServiceCidrs;

#[cfg(test)]
#[path = "cluster_ips_test.rs"]
mod tests;
