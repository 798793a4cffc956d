"""Fixtures of the dashboard's browser tests. CONTRIBUTING.md says how to run them."""

import mimetypes
import os
import re
import shutil
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from cluster import TIMEOUT_SECONDS, Cluster
from playwright.sync_api import expect, sync_playwright

DESKTOP = {"viewport": {"width": 1280, "height": 800}}
PHONE = {
    "viewport": {"width": 390, "height": 844},
    "device_scale_factor": 2,
    "is_mobile": True,
    "has_touch": True,
}

expect.set_options(timeout=TIMEOUT_SECONDS * 1000)


class Problems:
    """Console errors, exceptions, CSP violations, dialogs and requests to other origins."""

    def __init__(self):
        self.found = []
        self.allowed = []

    def allow(self, pattern):
        """Tolerates the problems that match, such as the failed request that a test provokes."""
        self.allowed.append(pattern)

    def allow_failover(self):
        """Tolerates what Chromium logs about requests that a dying master interrupts."""
        self.allow(r"Failed to load resource: (net::ERR_|the server responded with a status of 50[0234])")

    def watch(self, page, origin):
        def on_console(message):
            # Chromium reports CSP violations here too.
            if message.type == "error":
                self.found.append(f"console: {message.text} ({message.location['url']})")

        def on_request(request):
            url = urlsplit(request.url)
            if url.scheme not in ("data", "blob") and url.netloc != urlsplit(origin).netloc:
                self.found.append(f"request to another origin: {request.url}")

        def on_dialog(dialog):
            self.found.append(f"dialog: {dialog.message}")
            dialog.dismiss()

        page.on("console", on_console)
        page.on("pageerror", lambda error: self.found.append(f"exception: {error.stack or error}"))
        page.on("request", on_request)
        page.on("websocket", on_request)
        page.on("dialog", on_dialog)

    def unexpected(self):
        return [text for text in self.found if not any(re.search(p, text) for p in self.allowed)]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """Fails a test that has passed if its pages had problems; reports them with any other failure."""
    problems = item.funcargs.get("problems", Problems())
    try:
        result = yield
    except BaseException:
        item.add_report_section("call", "browser", "\n".join(problems.found))
        raise
    assert not problems.unexpected(), "\n".join(problems.unexpected())
    return result


@pytest.fixture(scope="session")
def cluster():
    return Cluster(os.environ["QUORATE_BIN"], os.environ["QUORATE_CLUSTER"])


@pytest.fixture(scope="session")
def base_url(cluster):
    """The URL of `quorate proxy`, without a trailing slash."""
    with cluster.proxy() as url:
        yield url


@pytest.fixture(scope="session")
def browser():
    chromium = shutil.which(os.environ.get("QUORATE_CHROMIUM", "chromium"))
    assert chromium, "Chromium is missing; run tools/install/deps.sh --browser"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=Path(__file__).with_name("chromium.sh"))
        yield browser
        browser.close()


@pytest.fixture
def problems():
    problems = Problems()
    # A pod or node has no metrics until its first measurement.
    problems.allow(r"status of 404 .*/apis/metrics\.k8s\.io/")
    return problems


def serve_from(context, directory):
    """Replaces the embedded files with those in a directory, keeping the server's CSP."""

    def serve(route):
        file = Path(directory) / urlsplit(route.request.url).path.removeprefix("/ui/")
        route.fulfill(path=file, content_type=mimetypes.guess_type(file)[0])

    def serve_index(route):
        route.fulfill(response=route.fetch(), path=Path(directory) / "index.html")

    # Chromium does not count a replaced page as local, and would refuse its WebSockets to loopback.
    context.grant_permissions(["local-network-access"])
    context.route(re.compile(r"/ui/[^?#]+\.(js|css)$"), serve)
    context.route(re.compile(r"/ui/(#.*)?$"), serve_index)


@pytest.fixture
def new_page(browser, base_url, problems):
    """Opens a page in a new browser context. Its relative URLs lead to `origin`."""
    contexts = []

    def open_page(origin=base_url, **options):
        context = browser.new_context(base_url=origin, ignore_https_errors=True, **{**DESKTOP, **options})
        contexts.append(context)
        context.set_default_timeout(TIMEOUT_SECONDS * 1000)
        if directory := os.environ.get("QUORATE_UI_DIR"):
            serve_from(context, directory)
        page = context.new_page()
        problems.watch(page, origin)
        return page

    yield open_page
    for context in contexts:
        context.close()


@pytest.fixture
def page(new_page):
    return new_page()


@pytest.fixture
def phone(new_page):
    return new_page(**PHONE)


@pytest.fixture
def screenshot():
    """Saves NAME.png in the directory QUORATE_SCREENSHOTS, if that is set."""

    def save(page, name, **options):
        if directory := os.environ.get("QUORATE_SCREENSHOTS"):
            page.screenshot(path=Path(directory) / f"{name}.png", **options)

    return save
