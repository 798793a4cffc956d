use super::*;

#[test]
fn each_event_is_one_message_whatever_the_chunks() {
    let (mut line, text) = (Vec::new(), |text: &str| Message::Text(text.into()));
    assert_eq!(events(&mut line, b"a\nb\nc"), Ok(vec![text("a\n"), text("b\n")]));
    assert_eq!(events(&mut line, b"d"), Ok(Vec::new()));
    assert_eq!(events(&mut line, b"\n"), Ok(vec![text("cd\n")]));
}
