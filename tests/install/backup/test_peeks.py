"""A restored peek refers only to its own messages, although a restore frees the IDs of deleted segments."""

import pytest

from brokers.messages.identity import hash_message
from brokers.messages.index.erasure import erase_from_scans
from brokers.messages.index.index import load_index
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.store import create_scan, find_latest_scan
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from tests.install.backup.commands import run
from tests.install.backup.conftest import use_database
from tests.install.backup.stored import read_stored, store
from tests.support.builders import make_broker
from tests.support.messages.scans import store_peek

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("database")]
ERASED = RawMessage(b"", b"key", body=b"erased")


def test_erased_message_does_not_become_another_one(empty_file, tmp_path):
    (tmp_path / "other").write_bytes(empty_file.read_bytes())
    with use_database(str(tmp_path / "other")):
        scan = create_scan(make_broker("shop"), "v", "q", "ada")
        store_peek(scan, ERASED)
        store_peek(scan)
        erase_from_scans(*scan.place, [hash_message(ERASED)])
        run("backup", tmp_path / "backup")
    run("restore", tmp_path / "backup", "--replace")
    shop = Broker.objects.get()
    store(shop, "only copy")
    erase_from_scans(shop.pk, "v", "q", [hash_message(ERASED)])
    assert read_stored() == [("shop", "here", "only copy")]
    scan = find_latest_scan(shop.pk, "v", "q")
    assert not next(iter_messages(scan, load_index(scan), [0])).has_content
