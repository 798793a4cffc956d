"""Inserts rows into PostgreSQL, and prints a line of JSON for each one that is acknowledged.

usage: client.py MACHINE CONNECTION_STRING

A connection has no timeout, so it stays with a server that was replaced for as long as that might answer.
While no write succeeds, another connection is opened every second, which finds the replacement.
"""

import contextlib
import itertools
import json
import os
import sys
import threading
import time
import uuid

import psycopg2

WRITE_INTERVAL = 0.1
STALL = 1.0


class Client:
    def __init__(self, machine: str, target: str) -> None:
        self.machine = machine
        self.target = target
        self.last_acknowledged = 0.0
        # The newest connection to each server. The older ones end.
        self.newest: dict[str, str] = {}

    def run(self) -> None:
        while True:
            if time.monotonic() - self.last_acknowledged > STALL:
                threading.Thread(target=self.connect, daemon=True).start()
            time.sleep(STALL)

    def connect(self) -> None:
        try:
            with contextlib.closing(psycopg2.connect(self.target, connect_timeout=2)) as connection:
                connection.autocommit = True
                self.write(connection.cursor())
        except psycopg2.Error as error:
            print(" ".join(str(error).split()), file=sys.stderr, flush=True)

    def write(self, cursor: "psycopg2.extensions.cursor") -> None:
        cursor.execute("SELECT host(inet_server_addr()) || ' ' || pg_postmaster_start_time()")
        (server,) = cursor.fetchone()
        name = self.newest[server] = uuid.uuid4().hex[:12]
        for number in itertools.count():
            row = f"{name}-{number}"
            # All test machines share this clock.
            sent = time.monotonic()
            cursor.execute("INSERT INTO rows VALUES (%s)", (row,))
            self.last_acknowledged = now = time.monotonic()
            write = {"client": self.machine, "server": server, "row": row, "sent": sent, "acknowledged": now}
            # One system call, so that a power cut leaves no half line.
            os.write(sys.stdout.fileno(), json.dumps(write).encode() + b"\n")
            if self.newest[server] != name:
                return
            time.sleep(WRITE_INTERVAL)


if __name__ == "__main__":
    Client(*sys.argv[1:]).run()
