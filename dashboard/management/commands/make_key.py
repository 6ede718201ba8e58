"""`warren make_key`: prints a new encryption key."""

from __future__ import annotations

from typing import Any

from cryptography.fernet import Fernet

from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    help = (
        "Print a new encryption key. Put it first in WARREN_SECRET_KEYS (or on the first line of the key file), keep "
        "the old keys after it, restart, and run rotate_keys. Keep the old keys for as long as you keep old backups."
    )

    def handle(self, *_args: Any, **_options: Any) -> None:
        self.stdout.write(Fernet.generate_key().decode())
