"""`manage.py rotate_keys`: encrypt the credentials of brokers and channels anew under the first key of the list."""

from __future__ import annotations

from typing import Any

from cryptography.fernet import InvalidToken
from django.core.management.base import CommandError

from brokers.alerts.channels.services import reseal_all
from brokers.registry.credentials import reseal
from brokers.registry.models import Broker
from brokers.topology import definition_copies
from dashboard.accounts import undo_log
from dashboard.accounts.audit import act, by_command
from dashboard.management.base import WarrenCommand
from dashboard.management.table_commands import on_prepared_tables


class Command(WarrenCommand):
    """Re-encrypts what is stored, and says of which brokers it could not be opened."""

    help = "Re-encrypt all stored credentials with the first key. You can then remove the other keys."

    @on_prepared_tables()
    def handle(self, *_args: Any, **_options: Any) -> None:
        """Re-encrypt broker by broker; a broker that is edited at the same moment keeps the edit."""
        done, lost = 0, []
        with act(by_command(), "broker.rotate_keys", needs=None) as running:
            for broker in Broker.objects.exclude(sealed=b""):
                try:
                    fresh = reseal(broker)
                except InvalidToken:
                    lost.append(broker.name)
                    continue
                # Stored meanwhile: by the first key already, since a running Warren encrypts under it alone.
                done += Broker.objects.filter(pk=broker.pk, sealed=bytes(broker.sealed)).update(sealed=fresh)
            lost += [f"the channel {name}" for name in reseal_all()]
            lost += [f"some definitions backups of {name}" for name in definition_copies.reseal_all()]
            lost += ["some undo records"] if undo_log.reseal_all() else []
            running.sentence = f"Re-encrypted the credentials of {_brokers(done)} with the first key."
            if lost:
                running.sentence += f" No key decrypts the credentials of {', '.join(lost)}."
        self.stdout.write(f"The credentials of {_brokers(done)} are now encrypted with the first key.")
        if lost:
            raise CommandError(
                f"No key in the list decrypts the credentials of {', '.join(lost)}, so they were not changed. "
                "Put their old key back at the end of the list, or enter the credentials again."
            )
        self.stdout.write(
            "You can remove the other keys. Anyone who has not used Warren since the restart must then sign in again."
        )


def _brokers(count: int) -> str:
    return "1 broker" if count == 1 else f"{count} brokers"
