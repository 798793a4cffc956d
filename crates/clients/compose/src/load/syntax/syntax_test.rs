use std::time::Duration;

use super::{units, words};
use crate::load::testing::Fixture;

fn interpolating(text: &str) -> Fixture {
    Fixture::web(&format!("environment: {{V: '{text}'}}"))
        .variable("SET", "s")
        .variable("EMPTY", "")
}

fn env_file(text: impl Into<Vec<u8>>) -> Fixture {
    Fixture::web("env_file: web.env").file("web.env", text).variable("SET", "s")
}

#[test]
fn substitutions() {
    for (text, expected) in [
        ("$SET ${SET}x $SET.x", "s sx s.x"),
        ("$$SET $${SET} $$$SET", "$SET ${SET} $s"),
        ("$ $1 $- a$", "$ $1 $- a$"),
        ("${SET:-d} ${EMPTY:-d} ${UNSET:-d}", "s d d"),
        ("${SET-d} ${EMPTY-d} ${UNSET-d}", "s  d"),
        ("${SET:+r} ${EMPTY:+r} ${UNSET:+r}", "r  "),
        ("${SET+r} ${EMPTY+r} ${UNSET+r}", "r r "),
        ("${SET:?no} ${EMPTY?no}", "s "),
        ("${UNSET:-${EMPTY:-${SET}é}}}", "sé}"),
        ("${SET:-${UNSET:?not evaluated}}", "s"),
        ("${UNSET:-{\"a\": {}}} ${UNSET:-a{b}", "{\"a\": {}} a{b"),
    ] {
        let project = interpolating(text).project();
        assert_eq!(project.services["web"].environment["V"], expected, "{text}");
        assert!(project.warnings.is_empty(), "{text}");
    }
}

#[test]
fn bad_substitutions() {
    interpolating("$UNSET").warns_with("environment.V: the variable \"UNSET\" is not set");
    interpolating("${EMPTY:?ask $SET}").fails_with("variable \"EMPTY\" has no value: ask s");
    interpolating("${SET").fails_with("`${` is not closed");
    for text in ["${}", "${1}", "${SET/a/b}", "${SET:}", "${:-x}", "${SETé}"] {
        interpolating(text).fails_with("is not a valid substitution");
    }
    interpolating(&("${U:-".repeat(40) + &"}".repeat(40))).fails_with("nest more than 32");
}

#[test]
fn env_file_values() {
    for (text, expected) in [
        ("V=a b  # comment", "a b"),
        ("V=a#b=c", "a#b=c"),
        ("V= # comment", ""),
        ("  export V = a  ", "a"),
        ("V: a", "a"),
        ("\u{feff}# comment\r\n\r\nV=a\r\n", "a"),
        ("W=w\nV=$W${SET}$$", "ws$"),
        ("SET=file\nV=$SET", "s"),
        (r#"V="a\n\t\"\\ \$SET $SET \q \0101" # comment"#, "a\n\t\"\\ $SET s \\q A"),
        (r"V='it\'s $SET \n #'", r"it's $SET \n #"),
        ("V=\"two\r\nlines\"\nW=1", "two\nlines"),
    ] {
        assert_eq!(env_file(text).service().environment["V"], expected, "{text}");
    }
    let inherited = env_file("SET\nUNSET\n").service().environment;
    assert_eq!(inherited, [("SET".into(), "s".into())].into());
}

#[test]
fn bad_env_files_name_the_line_but_no_value() {
    for (text, expected) in [
        ("A='x\ny'\nmy hunter2", "web.env:3: the line is not an assignment"),
        ("=hunter2", "web.env:1: the line is not an assignment"),
        ("\nA=\"hunter2", "web.env:2: the value of \"A\" has no closing quote"),
        ("A='x'hunter2", "web.env:1: text follows the closing quote"),
    ] {
        env_file(text).fails_with(expected);
        assert!(!env_file(text).errors().to_string().contains("hunter2"));
    }
}

#[test]
fn commands_split_into_words() {
    for (text, expected) in [
        ("", &[][..]),
        (" a  b\n c ", &["a", "b", "c"]),
        (r#"sh -c 'a "b" \ && c'"#, &["sh", "-c", r#"a "b" \ && c"#]),
        (r#"a\ b "c\"d"e '' #f"#, &["a b", "c\"de", "", "#f"]),
        ("$(a b) `c d`", &["$(a b)", "`c d`"]),
    ] {
        let split = words::split(text).unwrap();
        assert_eq!(split.words, expected, "{text}");
        assert_eq!(split.operator, None);
    }
    assert_eq!(words::split("a 2>b").unwrap().words, ["a"]);
    for text in ["'a", "a\\", "(a)", "$(a"] {
        assert!(words::split(text).is_err(), "{text}");
    }
}

#[test]
fn durations() {
    for (text, milliseconds) in [("0", 0), ("1m30s", 90_000), ("1.5h", 5_400_000), ("2000us", 2)] {
        assert_eq!(units::duration(text), Some(Duration::from_millis(milliseconds)), "{text}");
    }
    for text in ["", "30", "s", "-1s", "1 s", "1.2.3s", "1y", "9999999999h"] {
        assert_eq!(units::duration(text), None, "{text}");
    }
}

#[test]
fn sizes_and_cores() {
    for (text, bytes) in [("12", 12), ("1 kb", 1024), ("512M", 512 << 20), ("1.5GiB", 3 << 29)] {
        assert_eq!(units::bytes(text), Some(bytes), "{text}");
    }
    for text in ["", "g", "-1", "1,5g", "1x", "99999p"] {
        assert_eq!(units::bytes(text), None, "{text}");
    }
    assert_eq!(
        ["2", ".25", "0.0001", "x"].map(units::millicpus),
        [Some(2000), Some(250), Some(1), None]
    );
}

#[test]
fn a_password_outside_the_environment_is_reported() {
    let with = |keys: &str| Fixture::web(keys).variable("DB_PASSWORD", "hunter2");
    with("command: [serve, $DB_PASSWORD]").warns_with("can read the value of");
    let project = with("environment: {A: $DB_PASSWORD}, command: [$$DB_PASSWORD]").project();
    assert_eq!(project.warnings.iter().count(), 0);
}
