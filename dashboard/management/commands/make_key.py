"""`warren make_key`: prints a new encryption key."""

from typing import Any

from cryptography.fernet import Fernet

from dashboard.management.base import WarrenCommand


class Command(WarrenCommand):
    def handle(self, *_args: Any, **_options: Any) -> None:
        self.stdout.write(Fernet.generate_key().decode())
