"""`warren compact_database`: removes the remains of unencrypted messages from the database's files."""

from __future__ import annotations

from typing import Any

from django.core.management.base import CommandError

from brokers.core.units.plurals import format_message_count
from brokers.messages.archive.compaction import compact_database
from brokers.messages.archive.conversion import get_unconverted_rows
from brokers.messages.errors import MessagesError
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import use_database


class Command(WarrenCommand):
    @use_database()
    def handle(self, *_args: Any, **_options: Any) -> None:
        try:
            compact_database()
        except MessagesError as error:
            raise CommandError(error.detail) from error
        self.stdout.write("Compacted the database.")
        if count := get_unconverted_rows().count():
            self.stdout.write(f"Not encrypted yet: {format_message_count(count)}. See Settings › Messages.")
