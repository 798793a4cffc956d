"""A handle to a lab of machines.sh, which logs every command."""

from __future__ import annotations

import ctypes
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "tests/machines/machines.sh"
# Seconds for one command or wait.
TIMEOUT = int(os.environ.get("QUORATE_TEST_TIMEOUT", "180"))
TIMED_OUT = 124
MAX_LOGGED_CHARS = 4000

T = TypeVar("T")


class Failure(Exception):
    """The test has failed."""


class CommandFailed(Failure):
    """A command ended by itself, with an error."""


class NotYet(Failure):
    """A condition does not hold."""


def expect(condition: object, otherwise: str) -> None:
    if not condition:
        raise NotYet(otherwise)


def eventually(what: str, attempt: Callable[[], T]) -> T:
    deadline, pause = time.monotonic() + TIMEOUT, 0.3
    while True:
        try:
            return attempt()
        except (NotYet, CommandFailed) as error:
            if time.monotonic() > deadline:
                raise Failure(f"timed out waiting for {what}: {error}") from error
        time.sleep(pause)
        pause = min(pause * 1.4, 2)


def each(action: Callable[[str], T], machines: Iterable[str]) -> list[T]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, machines))


def address(machine: str) -> str:
    return f"192.0.2.{machine[1:]}"


def output_directory() -> Path:
    out = Path(os.environ.get("QUORATE_TEST_OUT") or tempfile.mkdtemp(prefix="quorate-test.")).resolve()
    out.mkdir(parents=True, exist_ok=True)
    print(f"Logs: {out}", flush=True)
    return out


class Lab:
    """Moves the calling thread, and those that it starts later, into the lab's network."""

    def __init__(self, out: Path) -> None:
        self._out, self._log = out, (out / "commands.log").open("w", buffering=1)
        serve, pipe = [str(SCRIPT), "serve", os.environ["QUORATE_PACKAGE"]], subprocess.PIPE
        self._server = subprocess.Popen(serve, stdin=pipe, stdout=pipe, start_new_session=True)
        assert self._server.stdout
        self.id = self._server.stdout.readline().decode().strip()
        if not self.id:
            raise Failure("failed to create the lab")
        with open(f"/proc/{self.id}/ns/net") as network:
            if ctypes.CDLL(None, use_errno=True).setns(network.fileno(), 0):
                raise OSError(ctypes.get_errno(), "failed to enter the lab's network")

    def close(self) -> None:
        try:
            self.run("logs", self._out, quiet=True)
        finally:
            self._server.communicate()
            self._log.close()

    def log(self, text: str) -> None:
        self._log.write(f"{time.strftime('%T')} {text.rstrip()}\n")

    def run(self, *args: str | Path, quiet: bool = False, label: str = "", timeout: int = TIMEOUT) -> str:
        """Returns the standard output. A `quiet` command is logged only if it fails."""
        label, start = label or " ".join(map(str, args)), time.monotonic()
        done = subprocess.run(
            ["timeout", "--kill-after=5", str(timeout), SCRIPT, self.id, *args],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
        )
        output = (done.stdout + done.stderr)[-MAX_LOGGED_CHARS:]
        if done.returncode or not quiet:
            self.log(f"{label} [exit {done.returncode}, {time.monotonic() - start:.1f} s]\n{output}")
        if done.returncode == TIMED_OUT or done.returncode < 0:
            raise Failure(f"{label} timed out: {output}")
        if done.returncode:
            raise CommandFailed(f"{label} failed: {output}")
        return done.stdout.strip()

    def sh(self, machine: str, script: str, quiet: bool = False, timeout: int = TIMEOUT) -> str:
        label = f"{machine}# {script}"
        return self.run("on", machine, "sh", "-ec", script, quiet=quiet, label=label, timeout=timeout)
