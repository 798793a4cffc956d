use super::*;

#[test]
fn recognizes_server_commands() {
    for (line, expected) in [
        ("quorate init --address 10.0.0.1", true),
        ("quorate up --help", true),
        ("quorate -n shop chaos drill", true),
        ("quorate compose up", false),
        ("quorate -n master get pods", false),
        ("quorate nonsense", false),
        ("quorate --help", false),
        ("quorate", false),
    ] {
        let args: Vec<_> = line.split(' ').map(OsString::from).collect();
        assert_eq!(is_server_command(&args), expected, "{line}");
    }
}
