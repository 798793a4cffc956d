"""Remedies: the commands that Quorate's messages offer."""

from __future__ import annotations

import re

from lab import Failure


def restore_command(message: str) -> str | None:
    """The arguments of the restore that a message offers. The operator never accepts a loss."""
    found = re.search(r"`quorate (volume restore [\w ./=-]+)`", message)
    return found[1] if found and "--cancel" not in found[1] else None


def backup_choice(message: str, wanted: str) -> str | None:
    """The flag to add, if the message asks for a choice. The database's last backup must be on offer."""
    offered = re.findall(r"--backup ([0-9a-f]+) \(", message)
    if not offered:
        return None
    if wanted not in offered:
        raise Failure(f"the database's last backup, {wanted}, is not on offer: {message}")
    return f"--backup {wanted}"
