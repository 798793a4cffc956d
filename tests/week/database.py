"""PostgreSQL clients: a minimal connection, and the writer."""

from __future__ import annotations

import contextlib
import itertools
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator

from lab import NotYet
from model import Model

PORT = 5432
PROTOCOL = 3 << 16
UNDEFINED_TABLE = "C42P01"
INVALID_PASSWORD = "C28P01"
PASSWORD_REQUEST = struct.pack("!I", 3)
# The only user that needs a password.
APPLICATION = "app"
QUERY_SECONDS = 5
WRITE_INTERVAL = 0.1
SESSION_SECONDS = 1


@contextlib.contextmanager
def connect(host: str, user: str = "postgres", password: str = "") -> Iterator[Callable[[str], list[str]]]:
    """Yields a function that commits a statement, and returns its only column."""

    def read(count: int) -> bytes:
        data = stream.read(count)
        if len(data) < count:
            raise ConnectionError("the connection was closed")
        return data

    def exchange(kind: bytes, body: bytes) -> list[str]:
        server.sendall(kind + struct.pack("!I", len(body) + 4) + body)
        values = []
        while kind != b"Z":
            kind, length = struct.unpack("!cI", read(5))
            body = read(length - 4)
            if kind == b"E":
                raise NotYet("PostgreSQL: " + body.replace(b"\0", b" ").decode())
            if kind == b"R" and body == PASSWORD_REQUEST:
                return exchange(b"p", password.encode() + b"\0")
            if kind == b"D":
                values.append(body[6:].decode())
        return values

    try:
        with socket.create_connection((host, PORT), QUERY_SECONDS) as server, server.makefile("rb") as stream:
            exchange(b"", struct.pack("!I", PROTOCOL) + f"user\0{user}\0database\0postgres\0\0".encode())
            yield lambda statement: exchange(b"Q", statement.encode() + b"\0")
    except OSError as error:
        raise NotYet(f"PostgreSQL at {host}: {error}") from error


def query(host: str, statement: str) -> list[str]:
    with connect(host) as execute:
        return execute(statement)


def accepts(host: str, password: str) -> bool:
    try:
        with connect(host, APPLICATION, password):
            return True
    except NotYet as error:
        if INVALID_PASSWORD in str(error):
            return False
        raise


def read_rows(host: str) -> list[int]:
    """A database that was reinitialised has none."""
    try:
        return [int(row) for row in query(host, "SELECT id FROM entries")]
    except NotYet as error:
        if UNDEFINED_TABLE in str(error):
            return []
        raise


class Writer(threading.Thread):
    """Inserts rows all week, and reports the acknowledged ones to the model."""

    def __init__(self, model: Model, host: Callable[[], str]) -> None:
        super().__init__(daemon=True)
        self._model, self._host = model, host
        self._ids = itertools.count(1)
        self._linger_until = 0.0
        self.finished = threading.Event()
        self.acknowledged = 0

    def linger(self, seconds: float) -> None:
        """Makes the server slow to stop: after SIGTERM, it serves open sessions until they end."""
        self._linger_until = time.monotonic() + seconds

    def run(self) -> None:
        while not self.finished.is_set():
            try:
                self._session()
            except NotYet:
                self.finished.wait(0.5)

    def _session(self) -> None:
        with connect(self._host()) as execute:
            end = time.monotonic() + SESSION_SECONDS
            while time.monotonic() < max(end, self._linger_until):
                row = next(self._ids)
                execute(f"INSERT INTO entries VALUES ({row})")
                self._model.acknowledge(row)
                self.acknowledged += 1
                if row % 50 == 0:
                    # A checkpoint is what tears a copy of the files.
                    execute("CHECKPOINT")
                time.sleep(WRITE_INTERVAL)
