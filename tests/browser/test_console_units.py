"""Unit tests of the terminal emulator and the log reader. They run in the browser, as the code does."""

import pytest

EMULATE = """async (chunks) => {
    const { Emulator } = await import("/ui/console/emulator.js");
    let replies = "";
    const emulator = new Emulator((text) => (replies += text));
    emulator.resize(6, 3);
    for (const chunk of chunks) typeof chunk === "string" ? emulator.write(chunk) : emulator.resize(...chunk);
    const { scrollback, rows } = emulator.screen;
    const text = (row) => row.cells.map((cell) => cell.text).join("").trimEnd();
    return [...scrollback, ...rows].map(text).join("|") + replies;
}"""
# Input, where ^ is ESC, and the scrollback and rows of a screen of 6 x 3 afterwards.
SCREENS = [
    ("abcdefgh", "abcdef|gh|"),
    ("abcdef\r\nx", "abcdef|x|"),
    ("^[?7labcdefgh", "abcdeh||"),
    ("1\r\n2\r\n3\r\n4", "1|2|3|4"),
    ("1\r\n2\r\n3\r\n4^[3J", "2|3|4"),
    ("abc\b\bX\tY", "aXc  Y||"),
    ("^[2;3Hx^[Ay^[99;99Hz", "   y|  x|     z"),
    ("abcdef^[3G^[K", "ab||"),
    ("abcdef^[3G^[1K", "   def||"),
    ("abcdef^[2G^[2P", "adef||"),
    ("abcdef^[2G^[2@", "a  bcd||"),
    ("abcdef^[2G^[2X", "a  def||"),
    ("abc\r^[4hX", "Xabc||"),
    ("1\r\n2\r\n3^[2H^[J", "1||"),
    ("1\r\n2\r\n3^[2H^[L", "1||2"),
    ("1\r\n2\r\n3^[H^[M", "2|3|"),
    ("1\r\n2\r\n3^[H^M0", "0|1|2"),
    ("1\r\n2\r\n3^[2;3r^[3H\n4", "1|3|4"),
    ("1\r\n2\r\n3^[2;3r^[L", "1|2|3"),
    ("main^[?1049h^[Halt", "alt||"),
    ("main^[?1049h^[Halt^[?1049l!", "main!||"),
    ("a^7^[3Hb^8c", "ac||b"),
    ("^(0lqk^(Bq", "┌─┐q||"),
    ("x^[3b", "xxxx||"),
    ("abcde日", "abcde|日|"),
    ("日本^[2Gx", " x本||"),
    ("e\u0301^[2Gx", "e\u0301x||"),
    ("^]0;title\aa^Pq^\\b^[>4;2mc", "abc||"),
    ("a^[1\x18b", "ab||"),
    ("a^[99999999999L^[99999999999@^[" + "1;" * 500 + "Hb", "b||"),
    ("ab^[6n", "ab||^[1;3R"),
    ("1\r\n2^[41m^cx", "x||"),
]

RESUME = """async (responses) => {
    const { LogCursor, readLines } = await import("/ui/console/log_cursor.js");
    const cursor = new LogCursor();
    let shown = "";
    for (const body of responses) {
        const isNew = cursor.resume();
        for await (const line of readLines(new Response(body))) if (isNew(line)) shown += line.text;
    }
    return shown;
}"""
# Successive responses, in which "5a" is the line "a" at 0.5 s, and the lines shown.
RESPONSES = [
    (["1a 2b", "1a 2b 3c"], "abc"),
    (["1a 1a", "1a 1a 1a 2b", "1a 1a 1a 2b"], "aaab"),
    (["1a 3b", "1a 3b 2c 4d"], "abcd"),
    (["3a 2b", "3a 2b 2c"], "abc"),
    (["2b", "1a 2b 3c"], "bc"),
    (["1a 2b", "1a", "1a 2b 3c"], "abc"),
    (["1a", "5b"], "ab"),
]


@pytest.fixture
def module_host(page):
    """A page of the dashboard's origin that runs none of its code."""
    html = "<link rel=icon href=data:,>"
    page.route("**/blank", lambda route: route.fulfill(body=html, content_type="text/html"))
    page.goto("/blank")
    return page


def test_the_emulator_draws_like_xterm(module_host):
    for text, screen in SCREENS:
        text, screen = text.replace("^", "\x1b"), screen.replace("^", "\x1b")
        assert module_host.evaluate(EMULATE, [text]) == screen, repr(text)
        assert module_host.evaluate(EMULATE, list(text)) == screen, f"{text!r}, by character"


def test_the_emulator_resizes_and_bounds_its_scrollback(module_host):
    assert module_host.evaluate(EMULATE, ["1\r\n2\r\n3", [6, 2], "!"]) == "1|2|3!"
    assert module_host.evaluate(EMULATE, ["1", [3, 2], "2345"]) == "123|45"
    assert module_host.evaluate(EMULATE, ["x\r\n" * 5000]).count("x") == 2002


def test_a_resumed_log_neither_loses_nor_repeats_lines(module_host):
    def body(lines):
        return "".join(f"2026-01-01T00:00:00.{line[0]}Z {line[1]}\n" for line in lines.split())

    for responses, shown in RESPONSES:
        assert module_host.evaluate(RESUME, [body(lines) for lines in responses]) == shown, responses


FOLLOW = """async ([phase, lineTime]) => {
    const { LogStream } = await import("/ui/console/log_stream.js");
    const terminated = { exitCode: 3, containerID: "a", finishedAt: "2026-01-01T00:00:00Z" };
    const status = { name: "app", restartCount: 0, containerID: "a", state: { terminated } };
    const pod = {
        metadata: { uid: "1" },
        spec: { containers: [{ name: "app" }] },
        status: { phase, containerStatuses: [status] },
    };
    const realFetch = window.fetch;
    window.fetch = async (url) =>
        url.includes("/log?") ? new Response(`2026-01-01T00:00:${lineTime}Z last`) : Response.json(pod);
    const events = [];
    const stop = new AbortController();
    const listener = { line: () => {}, event: (text) => events.push(text), status: () => stop.abort() };
    await new LogStream("pod", "app", listener, stop.signal).follow().catch(() => {});
    window.fetch = realFetch;
    return events;
}"""


@pytest.mark.parametrize(
    ("phase", "line_time", "reported"),
    [("Running", "01.002", True), ("Running", "09.000", False), ("Failed", "09.000", True)],
)
def test_an_exit_is_reported_unless_a_later_run_was_shown(module_host, phase, line_time, reported):
    assert module_host.evaluate(FOLLOW, [phase, line_time]) == ["Container exited with code 3"] * reported
