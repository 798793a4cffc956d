use super::*;

/// `@` marks where the base belongs.
#[test]
fn only_absolute_paths_in_url_attributes_change() {
    for marked in [
        r#"<a href="@/rewriteme">test</a>"#,
        r#"<IMG alt="a > b='/c'" SRC = '@/a.png'><form action=@/go>"#,
        r#"<a href="next"><a href="//other/"><a href="/base/x"><a title="/t" href=>"#,
        r#"1 < 2, href="/text" <!-- <a href="/c"> ---><link href="@/">"#,
        r#"<script src="@/s.js">a<b; x = '<a href="/s">'</SCRIPT><a href="@/">"#,
        r#"<a href="/unfinished"#,
    ] {
        let page = marked.replace('@', "");
        for size in [1, 5, page.len()] {
            let mut rewriter = Rewriter::new("/base");
            let mut out: Vec<u8> =
                page.as_bytes().chunks(size).flat_map(|chunk| rewriter.push(chunk)).collect();
            out.append(&mut rewriter.held);
            assert_eq!(String::from_utf8_lossy(&out), marked.replace('@', "/base"));
        }
    }
}

#[test]
fn an_endless_tag_is_not_held() {
    let mut rewriter = Rewriter::new("/base");
    let page = format!("<a href=\"{}", "x".repeat(MAX_TAG_BYTES));
    assert_eq!(rewriter.push(page.as_bytes()), page.as_bytes());
}
