"""A guestbook that keeps its entries in PostgreSQL and counts visits in Redis."""

import html
import os
import signal
import socket
import sys
from contextlib import closing
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import pg8000.native
import redis

MAX_FORM_BYTES = 4096
TIMEOUT_SECONDS = 5
BACKEND_ERRORS = (pg8000.native.Error, redis.RedisError, OSError)
PASSWORD = Path(os.environ["DATABASE_PASSWORD_FILE"]).read_text().strip()
PAGE = """<!doctype html>
<meta name="viewport" content="width=device-width">
<title>Guestbook</title>
<h1>Guestbook</h1>
<form method="post">
<input name="text" aria-label="Entry" maxlength="200" required> <button>Sign</button>
</form>
<ul>{entries}</ul>
<p>Visit {visits}, served by {host}.</p>
"""

counter = redis.Redis(os.environ["REDIS_HOST"], socket_timeout=TIMEOUT_SECONDS)


def query(sql: str, **parameters: str) -> Any:
    connection = pg8000.native.Connection(
        "guestbook", host=os.environ["DATABASE_HOST"], password=PASSWORD, timeout=TIMEOUT_SECONDS
    )
    with closing(connection):
        return connection.run(sql, **parameters)


class Handler(BaseHTTPRequestHandler):
    timeout = TIMEOUT_SECONDS

    def do_GET(self) -> None:
        if self.path == "/health":
            return self.respond(HTTPStatus.OK, "ok\n")
        if self.path != "/":
            return self.send_error(HTTPStatus.NOT_FOUND)
        try:
            rows = query("SELECT text FROM entries ORDER BY id DESC LIMIT 50")
            visits = counter.incr("visits")
        except BACKEND_ERRORS as error:
            return self.unavailable(error)
        entries = "".join(f"<li>{html.escape(text)}</li>" for (text,) in rows)
        self.respond(HTTPStatus.OK, PAGE.format(entries=entries, visits=visits, host=socket.gethostname()))

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > MAX_FORM_BYTES:
            return self.send_error(HTTPStatus.BAD_REQUEST)
        form = parse_qs(self.rfile.read(int(length)).decode(errors="replace"))
        if "text" not in form:
            return self.send_error(HTTPStatus.BAD_REQUEST)
        try:
            query("INSERT INTO entries (text) VALUES (:text)", text=form["text"][0])
        except BACKEND_ERRORS as error:
            return self.unavailable(error)
        self.send_response(HTTPStatus.SEE_OTHER)
        self.send_header("Location", "/")
        self.end_headers()

    def respond(self, status: HTTPStatus, page: str) -> None:
        body = page.encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def unavailable(self, error: BaseException) -> None:
        self.log_error("%r", error)
        self.send_error(HTTPStatus.SERVICE_UNAVAILABLE)

    def log_request(self, code: Any = "-", size: Any = "-") -> None:
        if getattr(self, "path", None) != "/health":
            super().log_request(code, size)


def main() -> None:
    # A container's first process ignores SIGTERM unless it has a handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    # The lock keeps replicas that start together from creating the table twice.
    query(
        "SELECT pg_advisory_xact_lock(1);"
        "CREATE TABLE IF NOT EXISTS entries (id serial PRIMARY KEY, text text NOT NULL)"
    )
    print("listening on port 8000")
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()


if __name__ == "__main__":
    main()
