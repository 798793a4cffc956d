use super::*;

fn claim(id: &str, boot: &str, directory: &str, address: &str) -> NodeClaim {
    let [cluster, id, boot, directory, address] =
        ["blue", id, boot, directory, address].map(str::to_owned);
    NodeClaim { cluster, id, boot, directory, address }
}

#[test]
fn same_instance_matches_restarts_not_clones() {
    let holder = claim("id", "boot", "1:1", "192.0.2.1");
    for (what, other, same) in [
        ("another --address", claim("id", "boot", "1:1", "192.0.2.2"), true),
        ("protocol version 1", claim("", "boot", "", "192.0.2.1"), true),
        ("a copied directory", claim("id", "boot", "1:2", "192.0.2.1"), false),
        ("a cloned disk", claim("id", "other", "1:1", "192.0.2.1"), false),
        ("a cloned disk, version 1", claim("", "other", "", "192.0.2.1"), false),
    ] {
        assert_eq!(holder.is_same_instance(&other), same, "{what}");
        assert_eq!(other.is_same_instance(&holder), same, "{what}");
    }
}

#[test]
fn claim_from_another_cluster_is_ignored() {
    let (holder, mut node) = (claim("id", "boot", "1:1", "192.0.2.1"), ObjectMeta::default());
    assert!(holder.record(&mut node) && !holder.record(&mut node));
    assert_eq!(NodeClaim::recorded(&node, "blue"), Some(holder));
    assert_eq!(NodeClaim::recorded(&node, "restored"), None);
}
