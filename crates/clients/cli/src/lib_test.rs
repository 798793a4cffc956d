use super::*;

fn read<T: Parser>(line: &str) -> Result<T, clap::Error> {
    super::read(line.split(' ').map(OsString::from))
}

#[derive(Parser, Debug)]
struct Flags {
    #[arg(long, short = 'i')]
    stdin: bool,
    #[arg(long, short = 't')]
    tty: bool,
    words: Vec<String>,
}

#[test]
fn flags_may_say_their_value() {
    for (line, stdin, tty, words) in [
        ("x -it a", true, true, 1),
        ("x --stdin true", true, false, 1),
        ("x --stdin=true --tty=false a", true, false, 1),
        ("x --stdin=false -t true false", false, true, 2),
        ("x -it=false a", true, false, 1),
    ] {
        let flags: Flags = read(line).unwrap();
        assert_eq!((flags.stdin, flags.tty, flags.words.len()), (stdin, tty, words), "{line}");
    }
    assert!(read::<Flags>("x --stdin=maybe").is_err());
    let help = read::<Flags>("x --help").unwrap_err().to_string();
    assert!(help.contains("--stdin") && !help.contains("BOOL"), "{help}");
}
