use super::*;

async fn bash(input: &str) -> String {
    let mut child =
        Command::new("bash").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).await.unwrap();
    String::from_utf8(child.wait_with_output().await.unwrap().stdout).unwrap()
}

#[tokio::test]
async fn arguments_and_input_stay_text() {
    let text = "it's $(echo a) `echo b` \\ *\necho c";
    let expected = format!("{MARKER}\n{text}");
    assert_eq!(bash(&program(&["printf", "%s", text])).await, expected);
    assert_eq!(bash(&(program(&["cat"]) + text)).await, expected);
}

#[tokio::test]
async fn a_truncated_call_does_not_run() {
    let whole = program(&["echo", "first", "second"]);
    assert_eq!(bash(whole.split_once("'second'").unwrap().0).await, "");
}
