"""The log viewer and the terminal, against real containers."""

import base64
import http.client
import re
from urllib.parse import urlsplit

import pytest
from cluster import container, wait_for
from playwright.sync_api import expect

NAMESPACE = "console"
MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"
# As process 1, a shell ignores signals that it has no handler for.
IDLE = "trap exit TERM; while :; do sleep 1; done"
# The subshell is in the foreground before it prints, so Ctrl+C cannot come too early.
SLEEP = "(echo sleeping; sleep 600)"
SAMPLE = rf"""
printf '\033[32mINFO\033[0m  listening on \033[1;4m:8080\033[0m\n'
printf '\033[38;5;214mWARN\033[0m  slow query\n'
printf '\033[38;2;255;0;0mERROR\033[0m connection refused\n'
printf '%s\n' '{MARKUP}'
printf '\033]8;;http://example.invalid\033\\a link\033]8;;\007 is text\n'
printf 'copying 10%%\rcopying 100%%\r\n'
{IDLE}
"""
# Numbers its lines across restarts, and exits with code 3 when /state/exit appears.
COUNTER = """
n=$(cat /state/count 2>/dev/null || echo 0)
while [ ! -e /state/exit ]; do
    echo "line $((n + 1))"; echo "line $((n + 2))"; n=$((n + 2)); sleep 0.1
done
echo $n >/state/count; rm /state/exit; exit 3
"""
FLOOD = f"""
echo ready; while [ ! -e /tmp/go ]; do sleep 0.1; done
seq 20000; printf '%040000d\\n' 7; echo done; {IDLE}
"""


def manifest(kind, name, api_version="v1", **fields):
    metadata = {"name": name, "namespace": NAMESPACE, **fields.pop("metadata", {})}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def pod(name, *containers, **spec):
    spec = {"containers": containers, "terminationGracePeriodSeconds": 0, **spec}
    return manifest("Pod", name, spec=spec)


def counter(name):
    app = {**container("app", COUNTER), "volumeMounts": [{"name": "state", "mountPath": "/state"}]}
    return pod(name, app, volumes=[{"name": "state", "emptyDir": {}}])


@pytest.fixture(scope="module", autouse=True)
def pods(cluster):
    pods = [
        pod("sample", container("app", SAMPLE), initContainers=[container("setup", "printf migrated")]),
        pod("flood", container("app", FLOOD)),
        counter("restarts"),
        counter("failover"),
    ]
    cluster.run("create", "namespace", NAMESPACE)
    cluster.apply(*pods)
    for one in pods:
        cluster.wait_running(one["metadata"]["name"], NAMESPACE)
    yield
    cluster.run("delete", "namespace", NAMESPACE)


def open_tab(page, name, tab):
    page.goto(f"/ui/#api/v1/namespaces/{NAMESPACE}/pods/{name}?tab={tab}")


def status(page):
    return page.locator(".console").get_by_role("status")


def touch(cluster, name, path):
    cluster.run("exec", "-n", NAMESPACE, name, "--", "touch", path)


def assert_fits_width(page):
    assert page.evaluate("document.documentElement.scrollWidth") <= page.viewport_size["width"]


def assert_continues_after_restart(page):
    """Waits for a counter's restart, and checks that no line is missing or repeated."""
    events = page.locator(".log-event")
    expect(events.last).to_have_text("Container restarted")
    expect(page.locator(".log-event ~ .log-line").nth(5)).to_be_attached()
    assert "Lines may be missing" not in "".join(events.all_text_contents())
    numbers = [int(text.split()[1]) for text in page.locator(".log-text").all_text_contents()]
    assert numbers == list(range(numbers[0], numbers[0] + len(numbers)))


class Terminal:
    def __init__(self, page):
        self.page = page
        self.rows = page.locator(".terminal-rows > div")
        open_tab(page, "sample", "terminal")
        self.wait_prompt()

    def wait_prompt(self):
        expect(status(self.page)).to_have_text("Connected")
        expect(self.rows.filter(has_text=re.compile(r"\S")).last).to_have_text(re.compile(r"# $"))

    def run(self, command):
        self.page.keyboard.insert_text(command)
        self.page.keyboard.press("Enter")

    def expect_row(self, pattern):
        expect(self.rows.filter(has_text=re.compile(pattern)).first).to_be_attached()

    def size(self):
        """Rows and columns, as programs in the container see them."""
        answers = self.rows.filter(has_text=re.compile(r"^size \d+ \d+"))
        count = answers.count()
        self.run("echo size $(busybox stty size)")
        return tuple(int(number) for number in answers.nth(count).text_content().split()[1:])


def test_logs_show_colours_and_keep_markup_as_text(page, screenshot):
    open_tab(page, "sample", "logs")
    expect(page.locator(".log-text")).to_have_text(
        [
            "INFO listening on :8080",
            "WARN slow query",
            "ERROR connection refused",
            MARKUP,
            "a link is text",
            "copying 100%",
        ]
    )
    log = page.get_by_role("log")
    expect(log.locator("img, b, a")).to_have_count(0)
    expect(log.get_by_text("WARN")).to_have_css("color", "rgb(255, 175, 0)")
    expect(log.get_by_text("ERROR", exact=True)).to_have_css("color", "rgb(255, 0, 0)")
    expect(log.get_by_text(":8080")).to_have_css("font-weight", "700")
    page.get_by_label("Timestamps").check()
    expect(log.locator("time").first).to_be_visible()
    screenshot(page, "logs")

    page.get_by_label("Filter lines").fill("error conn")
    expect(page.locator(".log-text:visible")).to_have_text(["ERROR connection refused"])
    page.get_by_label("Filter lines").clear()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert download.value.suggested_filename == "sample-app.log"
    assert MARKUP in download.value.path().read_text()

    page.get_by_label("Container", exact=True).select_option(label="setup (init)")
    expect(status(page)).to_have_text("Finished")
    expect(page.locator(".log-text")).to_have_text(["migrated"])
    expect(page.locator(".log-event")).to_have_text(["Container exited with code 0 (Completed)"])


def test_logs_continue_across_a_restart(page, cluster, screenshot):
    open_tab(page, "restarts", "logs")
    expect(page.locator(".log-line").first).to_be_attached()
    touch(cluster, "restarts", "/state/exit")
    assert_continues_after_restart(page)
    screenshot(page, "logs-restart")

    last_before = page.locator(".log-line:has(+ .log-event) .log-text").first.text_content()
    page.get_by_label("Previous run").check()
    expect(status(page)).to_have_text("Previous run")
    expect(page.locator(".log-text").last).to_have_text(last_before)


def test_logs_keep_a_bounded_number_of_lines(page, cluster):
    open_tab(page, "flood", "logs")
    lines = page.locator(".log-text")
    expect(lines).to_have_text(["ready"])
    touch(cluster, "flood", "/tmp/go")
    expect(lines.last).to_have_text("done")
    expect(lines.last).to_be_in_viewport()
    expect(lines).to_have_count(5000)
    # Docker stores this one in three parts.
    assert lines.nth(-2).text_content() == f"{7:040000}"

    page.locator(".log").hover()
    page.mouse.wheel(0, -500)
    expect(page.get_by_label("Follow")).not_to_be_checked()
    page.get_by_label("Follow").check()
    expect(lines.last).to_be_in_viewport()


def test_the_terminal_runs_a_shell_and_full_screen_programs(page, screenshot):
    terminal = Terminal(page)
    keyboard = page.keyboard
    keyboard.type("echo $((6 * 7))x")
    keyboard.press("Backspace")
    keyboard.press("Enter")
    terminal.expect_row("^42$")
    terminal.run(f"echo '{MARKUP}'; echo é日本")
    terminal.expect_row("^é日本$")
    terminal.expect_row(f"^{re.escape(MARKUP)}$")
    expect(page.locator(".terminal img, .terminal b")).to_have_count(0)

    terminal.run(SLEEP)
    terminal.expect_row("^sleeping")
    keyboard.press("Control+c")
    terminal.wait_prompt()

    terminal.run("busybox vi /tmp/note")
    terminal.expect_row("^~")
    keyboard.type("ione\nthree")
    keyboard.press("ArrowUp")
    keyboard.press("End")
    keyboard.type("\ntwo")
    expect(terminal.rows.nth(2)).to_have_text("three")
    screenshot(page, "terminal-vi")
    keyboard.press("Escape")
    expect(terminal.rows.last).to_contain_text("- /tmp/note")
    keyboard.type(":wq\n")
    terminal.expect_row("^42$")
    terminal.wait_prompt()
    terminal.run("echo $(cat /tmp/note)")
    terminal.expect_row("^one two three$")

    terminal.run("seq 1000 1500 | busybox less")
    terminal.expect_row("^1000$")
    keyboard.press("G")
    terminal.expect_row("^1500$")
    keyboard.press("q")
    terminal.wait_prompt()

    terminal.run("busybox top")
    terminal.expect_row("PID +PPID +USER")
    screenshot(page, "terminal-top")
    keyboard.press("q")
    terminal.wait_prompt()
    terminal.run("exit 7")
    expect(status(page)).to_have_text("The shell exited with code 7.")


def test_the_terminal_resizes_and_pastes(new_page):
    page = new_page(permissions=["clipboard-read", "clipboard-write"])
    terminal = Terminal(page)
    rows, columns = terminal.size()
    assert rows == terminal.rows.count()
    page.set_viewport_size({"width": 1000, "height": 1000})
    expect(terminal.rows).not_to_have_count(rows)
    new_rows, new_columns = terminal.size()
    assert new_rows == terminal.rows.count() and new_columns < columns

    # More than one WebSocket message.
    page.evaluate("navigator.clipboard.writeText('0123456789abcde\\n'.repeat(4000))")
    terminal.run("busybox stty -echo; echo reading; busybox wc -c")
    terminal.expect_row("^reading")
    page.keyboard.press("Control+v")
    page.keyboard.press("Control+d")
    terminal.expect_row("^64000$")


def test_logs_and_terminal_work_on_a_phone(phone, screenshot):
    open_tab(phone, "sample", "logs")
    expect(phone.locator(".log-text").last).to_have_text("copying 100%")
    assert_fits_width(phone)
    screenshot(phone, "logs-phone")

    terminal = Terminal(phone)
    keys = phone.locator(".terminal-keys")
    terminal.run(SLEEP)
    terminal.expect_row("^sleeping")
    keys.get_by_role("button", name="Ctrl").tap()
    phone.keyboard.insert_text("c")
    terminal.wait_prompt()
    keys.get_by_role("button", name="↑").tap()
    expect(terminal.rows.filter(has_text="sleep 600")).to_have_count(2)
    expect(phone.get_by_label("Terminal input")).to_be_focused()
    assert_fits_width(phone)
    screenshot(phone, "terminal-phone")

    # What a page sees when the on-screen keyboard opens.
    rows = terminal.rows.count()
    phone.evaluate("""() => {
        Object.defineProperty(visualViewport, "height", { value: 400 });
        visualViewport.dispatchEvent(new Event("resize"));
    }""")
    expect(terminal.rows).not_to_have_count(rows)
    assert phone.locator(".console").bounding_box()["height"] <= 400


def token_for(cluster, name, *subresources):
    """The token of a new service account that may read pods and use these subresources."""
    rbac = "rbac.authorization.k8s.io"
    rule = {"apiGroups": [""], "resources": ["pods", *subresources], "verbs": ["get", "list", "create"]}
    cluster.apply(
        manifest("ServiceAccount", name),
        manifest("Role", name, f"{rbac}/v1", rules=[rule]),
        manifest(
            "RoleBinding",
            name,
            f"{rbac}/v1",
            roleRef={"apiGroup": rbac, "kind": "Role", "name": name},
            subjects=[{"kind": "ServiceAccount", "name": name, "namespace": NAMESPACE}],
        ),
        manifest(
            "Secret",
            name,
            metadata={"annotations": {"kubernetes.io/service-account.name": name}},
            type="kubernetes.io/service-account-token",
        ),
    )
    data = wait_for("a token", lambda: cluster.get("secret", name, "-n", NAMESPACE).get("data"))
    return base64.b64decode(data["token"]).decode()


def test_the_terminal_has_the_permissions_of_the_token(new_page, cluster, problems):
    def signed_in(token):
        page = new_page(cluster.endpoint())
        page.add_init_script(f"sessionStorage.setItem('token', '{token}')")
        return page

    # These accounts may read nothing but pods.
    problems.allow("403")
    terminal = Terminal(signed_in(token_for(cluster, "operator", "pods/exec")))
    terminal.run("hostname")
    terminal.expect_row("^sample$")

    page = signed_in(token_for(cluster, "viewer"))
    open_tab(page, "sample", "terminal")
    expect(status(page)).to_contain_text(re.compile('cannot .* resource "pods/exec"'))
    open_tab(page, "sample", "logs")
    expect(status(page)).to_contain_text('cannot get resource "pods/log"')


def test_the_proxy_upgrades_only_requests_of_its_own_origin(base_url):
    def handshake(origin):
        connection = http.client.HTTPConnection(urlsplit(base_url).netloc, timeout=30)
        headers = {
            "Connection": "Upgrade",
            "Upgrade": "websocket",
            "Origin": origin,
            "Sec-WebSocket-Version": "13",
            "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
            "Sec-WebSocket-Protocol": "v5.channel.k8s.io",
        }
        path = f"/api/v1/namespaces/{NAMESPACE}/pods/sample/exec?command=true&stdout=true"
        connection.request("GET", path, headers=headers)
        code = connection.getresponse().status
        connection.close()
        return code

    assert handshake(base_url) == 101
    assert handshake("http://example.invalid") == 403
    assert handshake("null") == 403


def test_logs_and_terminal_survive_a_leader_kill(new_page, cluster, problems):
    def restarts():
        [app] = cluster.get("pod", "failover", "-n", NAMESPACE)["status"]["containerStatuses"]
        return app["restartCount"]

    problems.allow_failover()
    leader = cluster.leader()
    with cluster.proxy(first=leader) as url:
        terminal = Terminal(new_page(url))
        steady, offline = new_page(url), new_page(url)
        for page in (steady, offline):
            open_tab(page, "failover", "logs")
            expect(page.locator(".log-line").first).to_be_attached()
        # This page cannot reconnect until the container has restarted.
        offline.route("**/log?*", lambda route: route.abort())

        cluster.kill(leader)
        try:
            expect(status(offline)).to_contain_text("Reconnecting")
            lines = steady.locator(".log-line")
            expect(lines.nth(lines.count() + 5)).to_be_attached()

            expect(status(terminal.page)).to_contain_text("The connection was lost")
            terminal.page.get_by_role("button", name="Reconnect").click()
            terminal.wait_prompt()
            terminal.run("echo $((6 * 7))")
            terminal.expect_row("^42$")

            touch(cluster, "failover", "/state/exit")
            wait_for("the restart", restarts)
            offline.unroute_all()
            for page in (steady, offline):
                assert_continues_after_restart(page)
            expect(offline.locator(".log-event").first).to_contain_text("exited with code 3")
        finally:
            cluster.heal()
        for page in (terminal.page, steady, offline):
            page.close()
