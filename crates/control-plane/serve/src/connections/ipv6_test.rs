use super::*;

#[test]
fn only_stable_addresses_of_the_interface_are_served() {
    let table = "20010db8000000000000000000000001 02 40 00 80 eth0\n\
                 20010db8000000000000000000000002 02 40 00 01 eth0\n\
                 20010db8000000000000000000000003 02 40 00 c0 eth0\n\
                 fe800000000000000000000000000001 02 40 20 80 eth0\n\
                 20010db8000100000000000000000001 03 40 00 00 eth1\n";
    let of = |interface| -> Vec<String> {
        stable_addresses(table, interface).iter().map(ToString::to_string).collect()
    };
    assert_eq!(of(Some("eth0")), ["2001:db8::1"]);
    assert_eq!(of(None), ["2001:db8::1", "2001:db8:1::1"]);
    assert_eq!(interface_of(Ipv4Addr::new(127, 0, 0, 9)).unwrap().as_deref(), Some("lo"));
}
