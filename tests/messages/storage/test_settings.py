"""The storage settings page, its API, and expiry."""

from importlib import import_module
from types import SimpleNamespace

import pytest
from django.apps import apps
from django.db import connection

from brokers.core import clock
from brokers.messages.models import ArchivedMessage, Place
from brokers.messages.store import safety_copies, space
from dashboard.accounts.models import AuditEntry, Role
from dashboard.messages.actions.storage import delete_expired_messages
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.archive import archive_bodies, list_segment_bodies
from tests.support.warren.pages import signed_in

PAGE = "/settings/messages"
API = "/message-storage"
FORM = {"archive_limit_bytes": "2 GB", "undo_limit_bytes": "100 MiB"}


def test_only_administrators_see_and_change_the_settings(shop):
    operator = make_user("leo", Role.OPERATOR)
    api = make_api_client(operator)
    responses = (
        signed_in(operator).post(PAGE, FORM),
        api.call("GET", API),
        api.call("PATCH", API, {"undo_enabled": False}),
        api.call("PATCH", API, {"retention_days": 1, "dry_run": True}),
    )
    assert {response.status_code for response in responses} == {403}


def archive_long_ago(broker, body):
    ArchivedMessage.objects.filter(pk__in=archive_bodies(broker, [body])).update(archived_ms=0)


def test_the_page_confirms_a_shorter_retention(shop):
    archive_long_ago(shop, b"a")
    client = signed_in(make_user("maya", Role.ADMINISTRATOR))
    assert client.post(PAGE, FORM | {"archive_limit_bytes": "5"}).status_code == 422
    assert client.post(PAGE, FORM).status_code == 302
    assert 'value="2 GB"' in client.get(PAGE).text
    form = FORM | {"retention_days": "30"}
    dialog = client.post(PAGE, form)
    assert "Up to 1 message will be deleted" in dialog.text
    assert space.load_settings().retention_days is None
    client.post(PAGE, form | {"confirmation": dialog.context["prompt"].token, "typed": "delete"})
    assert (space.load_settings().retention_days, space.load_settings().is_undo_enabled) == (30, False)


def test_the_api_changes_only_the_given_fields_and_deletes_no_more_than_confirmed(shop):
    api = make_api_client(make_user("maya", Role.ADMINISTRATOR))
    saved = api.call("PATCH", API, {"undo_limit_bytes": "2 MiB"}).json()
    assert (saved["undo"]["free_bytes"], saved["undo_enabled"], saved["archive_limit_bytes"]) == (
        2 << 20,
        True,
        5 << 30,
    )
    for invalid in ({"retention_days": 0}, {"archive_limit_bytes": None}, {"undo_limit_bytes": 2**70}):
        assert api.call("PATCH", API, invalid).status_code == 422
    archive_long_ago(shop, b"a")
    change = {"retention_days": 7}
    assert api.call("PATCH", API, change).status_code == 409
    token = api.call("PATCH", API, change | {"dry_run": True}).json()["preview"]["confirmation"]
    archive_long_ago(shop, b"b")
    assert api.call("PATCH", API, change | {"confirmation": token}).status_code == 409
    assert api.call("PATCH", API, change | {"expected_messages": 2}).json()["retention_days"] == 7
    delete_expired_messages()
    assert api.get(API)["expired_messages"] == 2
    assert api.call("PATCH", API, {"retention_days": None}).json()["retention_days"] is None


def test_expiry_is_audited_and_spares_safety_copies_and_messages_being_sent(shop, set_day):
    archive_bodies(shop, [b"ttl"] * 2, ttl_ms=clock.DAY_MS)
    archive_bodies(shop, [b"old"])
    archive_bodies(shop, [b"sending"], ttl_ms=0, place=Place.LEAVING)
    archive_bodies(shop, [b"moved", b"copy"], place=Place.COPY)
    delete_expired_messages()
    assert len(list_segment_bodies()) == 6
    set_day(1000)
    delete_expired_messages()
    assert b"old" in list_segment_bodies()
    safety_copies.move_to_open_archive(safety_copies.get_queue_copies(shop, "/", "dead")[:1])
    space.update_settings(retention_days=30)
    delete_expired_messages()
    assert list_segment_bodies() == [b"copy", b"moved", b"sending"]
    assert [entry.detail for entry in AuditEntry.objects.filter(action="letters.expire").order_by("pk")] == [
        "Deleted 2 messages from the archive after the queue's TTL.",
        "Deleted 1 message from the archive after the retention of 30 days.",
    ]


def migrate_and_check_undo():
    migration = import_module("brokers.messages.migrations.0040_enable_undo")
    migration.enable_undo_unless_an_administrator_disabled_it(apps, SimpleNamespace(connection=connection))
    return space.load_settings().is_undo_enabled


@pytest.mark.django_db
def test_upgrade_enables_undo_unless_an_administrator_disabled_it():
    api = make_api_client(make_user("root", Role.ADMINISTRATOR))
    AuditEntry.objects.get_or_create(pk=1)
    space.update_settings(is_undo_enabled=False)
    # The page saves every field, also the unchanged ones.
    signed_in(api.user).post(PAGE, FORM)
    assert (space.load_settings().undo_limit_bytes, space.load_settings().is_undo_enabled) == (100 << 20, False)
    assert migrate_and_check_undo()

    assert api.status(API, "PATCH", {"undo_enabled": False, "expected_messages": 0}) == 200
    assert not migrate_and_check_undo()


@pytest.mark.django_db
def test_upgrade_leaves_undo_disabled_if_the_audit_log_was_pruned():
    AuditEntry.objects.create(pk=500)
    space.update_settings(is_undo_enabled=False)
    assert not migrate_and_check_undo()
