use crate::pattern::Pattern;

#[test]
fn patterns_match_as_in_go() {
    for (pattern, matching, other) in [
        (r"^[\w-.]+$", "a-b.c", "a,b"),
        (r"^/users/{id}$", "/users/{id}", "/users/7"),
        (r"^a{2,3}b{,2}$", "aab{,2}", "aabb"),
        (r"^[a-z[]+$", "a[b", "a]"),
        (r"^[]a]+$", "]a", "b"),
        (r"^[a&&b~~]+$", "a&~b", "c"),
        (r"^[+--]+$", "+,-", "."),
        (r"^[[:alpha:]_-]+$", "a_-", "1"),
        (r"^\Qa.b*\E+$", "a.b**", "axb"),
        (r"^\w\d\s$", "a1 ", "é1 "),
        (r"^[^\S\n]$", " ", "a"),
        (r"\bx", "éx", "ax"),
        (r"^\<\101[\x41-\x{43}]\>$", "<AB>", "AB"),
        (r"^\p{^Greek}\pL$", "aα", "αa"),
    ] {
        let compiled = Pattern::compile(pattern).unwrap();
        assert!(compiled.is_match(matching) && !compiled.is_match(other), "{pattern}");
    }
}

#[test]
fn invalid_patterns_are_refused() {
    for pattern in ["[", "[a-", "(", "\\", r"(a)\1", "[z-a]", "(?=a)", r"\p{"] {
        assert!(Pattern::compile(pattern).is_err(), "{pattern}");
    }
}
