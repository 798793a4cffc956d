use super::*;

#[test]
fn other_options_replace_both_spellings_of_a_flag() {
    let own = ["master", "--pod-cidr", "10.144.0.0/16", "--service-cidr=10.208.0.0/16", "--join"];
    assert_eq!(
        with_other_options(&own.map(str::to_owned)),
        ["master", "--join", "--pod-cidr=10.160.0.0/16", "--service-cidr=10.224.0.0/16"]
    );
}

#[test]
fn the_revision_of_a_snapshot_is_read_from_the_output() {
    assert_eq!(saved_revision("saved revision 41, 900 bytes, in x\n"), Some(41));
    assert_eq!(saved_revision("saved"), None);
}
