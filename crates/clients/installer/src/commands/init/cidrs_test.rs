use super::*;

#[test]
fn a_pod_cidr_must_fit_a_node_and_avoid_the_services() {
    let nodes = |pods: &str| check(pods.parse().unwrap(), "10.208.0.0/16".parse().unwrap());
    assert_eq!(nodes("10.144.0.0/15").unwrap(), 512);
    assert_eq!(nodes("10.144.0.0/24").unwrap(), 1);
    assert!(nodes("10.144.0.0/25").unwrap_err().to_string().contains("too small"));
    assert!(nodes("10.208.0.0/15").unwrap_err().to_string().contains("overlaps"));
}
