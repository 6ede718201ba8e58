"""Nightly backups of definitions: when they are taken, how many are kept, and key rotation."""

from typing import Any

import pytest
from cryptography.fernet import Fernet
from django.core.management import call_command

from brokers.core.clock import DAY_MS, now_ms
from brokers.topology import definition_backups, definition_uploads
from brokers.topology.models import DefinitionsCopy
from tests.brokers.polling.conftest import register
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker


@pytest.mark.django_db(transaction=True)
def test_each_broker_is_backed_up_once_a_night(any_broker: TestBroker, clock) -> None:
    row = register(any_broker)
    now = now_ms()
    assert [definition_backups.run_nightly_backup(row.pk) for _ in range(2)] == [True, False]
    clock.freeze(now + DAY_MS)
    assert [definition_backups.run_nightly_backup(row.pk) for _ in range(2)] == [True, False]


@pytest.mark.django_db
def test_keeps_the_last_thirty_distinct_backups() -> None:
    broker = make_broker("shop")

    def build_definitions(number: int) -> dict[str, Any]:
        return {"queues": [{"name": f"q{one}", "vhost": "/"} for one in range(number)]}

    first = definition_backups.save_backup(broker, build_definitions(2))
    assert definition_backups.save_backup(broker, {"queues": build_definitions(2)["queues"][::-1]}).pk == first.pk
    assert definition_backups.save_backup(broker, build_definitions(5)).changes == 3
    for number in range(40):
        definition_backups.save_backup(broker, build_definitions(number))
    kept = DefinitionsCopy.objects.order_by("made_ms", "pk")
    assert len(kept) == definition_backups.MOST
    assert len(definition_backups.decrypt_backup(kept[len(kept) - 1])["queues"]) == 39


@pytest.mark.django_db
def test_key_rotation_includes_backups_and_uploads(settings: Any) -> None:
    broker, document, new_key = make_broker("shop"), {"queues": []}, Fernet.generate_key().decode()
    definition_backups.save_backup(broker, document)
    token = definition_uploads.store_upload(broker, "user:1", document)
    settings.WARREN_SECRET_KEYS = [new_key, *settings.WARREN_SECRET_KEYS]
    call_command("rotate_keys")
    settings.WARREN_SECRET_KEYS = [new_key]
    assert definition_backups.decrypt_backup(DefinitionsCopy.objects.get()) == document
    assert definition_uploads.load_upload(broker, "user:1", token) == document
