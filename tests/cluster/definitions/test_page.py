"""The definitions page: sources, errors, permissions, confirmation and large imports."""

import json
import re

import pytest

from brokers.jobs.models import Job
from brokers.topology import definition_uploads
from brokers.topology.models import DefinitionsUpload
from dashboard.accounts.models import AuditEntry, Role
from dashboard.cluster.actions import definitions
from tests.cluster.definitions.conftest import PASSWORD, post, queue_names, run_jobs, submit, upload, with_queues
from tests.support.builders import make_broker, make_user
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.warren.pages import Page, read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def test_selected_rows_are_imported_once_and_undone(shop, admin, any_broker, vhost):
    file = {
        **with_queues("orders", "mails"),
        "exchanges": [{"name": "events", "type": "topic"}],
        "bindings": [{"source": "events", "destination": "orders", "routing_key": "#"}],
    }
    page = submit(admin, shop, vhost=vhost, file=upload(json.dumps(file).encode("utf-16")))
    fields = page.fields("Import")
    del fields[[name for name in fields if name.startswith("select-")][2]]
    done = submit(admin, shop, **fields)
    assert "3 of 3 changes applied." in done.text
    assert queue_names(any_broker, vhost) == ["orders"]
    again = submit(admin, shop, **fields).text
    assert "The broker has changed since the comparison." in again
    assert "3 identical" in again
    assert "New Not on the broker 1 queue mails" in again
    entry = AuditEntry.objects.get(action="definitions.import")
    assert entry.changes.count() == 3
    assert entry.changes.get(subject="queue orders").before is None
    admin.post(f"/brokers/{shop.pk}/operations/{entry.pk}/undo")
    assert queue_names(any_broker, vhost) == []


def test_new_default_queue_type_needs_a_confirmation_only_on_the_page(shop, admin, api, any_broker, vhost):
    any_broker.api("PUT", f"queues/{vhost}/mails", {"durable": True})
    file = {"vhosts": [{"name": vhost, "metadata": {"default_queue_type": "quorum"}}]}
    is_ignored = any_broker.release < (3, 12)
    asked = submit(admin, shop, file=upload(file)).press("Import")
    assert f"{vhost} {'stays classic' if is_ignored else 'has 1 classic queue: mails'}." in asked.text
    assert any_broker.api("GET", f"vhosts/{vhost}").get("default_queue_type") != "quorum"
    assert post(api, shop, "import", file)["result"]["state"] == ("incomplete" if is_ignored else "done")
    assert (any_broker.api("GET", f"vhosts/{vhost}")["default_queue_type"] == "quorum") is not is_ignored


def test_two_files_can_be_compared(shop, admin, vhost):
    page = submit(admin, shop, vhost=vhost, file=upload(with_queues("a", "x")), second=upload(with_queues("b", "x")))
    assert "1 identical New 1 · queue a" in page.text
    assert "Only in the second file 1 · queue b" in page.text
    assert "Target:" not in page.text
    assert "Undo restores" not in page.text


def test_queue_can_be_imported_from_another_broker(shop, admin, any_broker, vhost, monkeypatch):
    staging, read = make_broker("staging"), definitions.fetch_broker_definitions
    monkeypatch.setattr(
        definitions,
        "fetch_broker_definitions",
        lambda broker, name: with_queues("a") if broker == staging else read(broker, name),
    )
    page = submit(admin, shop, vhost=vhost, source=f"broker:{staging.pk}")
    assert "1 of 1 change applied." in page.press("Import").text
    assert queue_names(any_broker, vhost) == ["a"]


def test_failed_read_is_not_treated_as_empty_broker(admin):
    with misbehaving_server(respond_with({"error": "maintenance"})) as server:
        page = submit(admin, make_broker("odd", management_url=server.url), vhost="v", file=upload(with_queues("a")))
    assert page.status == 422
    assert "Differences" not in page.text


def test_import_asks_for_the_target_vhost(shop, admin, any_broker, vhost):
    page = submit(admin, shop, vhost="", file=upload(with_queues("a")))
    assert "Choose the target vhost." in page.text
    assert "queue a" in page.press("Continue", vhost=vhost).text
    page = submit(admin, shop, vhost=vhost, file=upload(with_queues("a", vhost="elsewhere")))
    assert "The file has definitions for “elsewhere”" in page.text
    page.press("Continue").press("Import")
    assert queue_names(any_broker, vhost) == ["a"]


def test_errors_explain_the_cause(shop, admin, any_broker, vhost, monkeypatch):
    good = with_queues("a")
    monkeypatch.setattr(definitions, "MAX_FILE_BYTES", 1_000_000)
    for fields, expected in (
        ({}, "Choose a definitions file."),
        ({"file": upload(b'{\n"queues": [],\n}')}, "definitions.json: Invalid JSON at line 2"),
        ({"file": upload(good), "second": upload([])}, "This is not a definitions file."),
        ({"file": upload(good), "import": "1"}, "Select at least one difference"),
        ({"file": upload(b" " * 1_000_001)}, "The file is larger than 1 MB."),
        ({"source": "copy:7"}, "shop has no such backup."),
        ({"upload": "\0"}, "have expired"),
    ):
        assert expected in submit(admin, shop, vhost=vhost, **fields).text
    assert queue_names(any_broker, vhost) == []


def test_uploads_are_encrypted_and_private(shop, admin, vhost, clock):
    file = {**with_queues("a"), "users": [{"name": "app", "password": PASSWORD, "tags": ""}]}
    fields = submit(admin, shop, vhost=vhost, file=upload(file)).fields("Import")
    assert PASSWORD not in json.dumps(fields)
    assert PASSWORD.encode() not in bytes(DefinitionsUpload.objects.get().sealed)
    assert "have expired" in submit(signed_in(make_user("ada", Role.ADMINISTRATOR)), shop, **fields).text
    clock.advance(3600)
    assert "have expired" in submit(admin, shop, **fields).text
    definition_uploads.delete_expired_uploads()
    assert not DefinitionsUpload.objects.exists()


def test_vhost_administrator_is_limited_to_their_vhost(shop, admin, any_broker, vhost):
    limited = signed_in(make_user("ada", (Role.ADMINISTRATOR, shop, vhost)))
    cap = {"pattern": ".*", "definition": {"max-length": 1}}
    file = {
        "queues": with_queues("mine", vhost=vhost)["queues"] + with_queues(vhost, vhost="/")["queues"],
        "users": [{"name": vhost, "password": PASSWORD, "tags": "administrator"}],
        "parameters": [
            {"vhost": vhost, "component": "vhost-limits", "name": "limits", "value": {"max-queues": 7}},
            {"vhost": vhost, "component": "operator_policy", "name": "cap", "value": cap},
        ],
    }
    page = submit(limited, shop, vhost=vhost, file=upload(file))
    assert "Left out These parts of the file will not be imported. 4" in page.text
    assert "Nightly backups" not in page.text
    assert "1 of 1 change applied." in page.press("Import").text
    assert any_broker.api("GET", f"definitions/{vhost}")["parameters"] == []
    assert any_broker.api("GET", f"users/{vhost}", expect=(404,)) is None
    assert vhost not in queue_names(any_broker, "%2F")
    url = f"/brokers/{shop.pk}/definitions"
    exported = admin.get(f"{url}/export", {"vhost": vhost})
    assert "parameters" in exported.json()
    assert re.search(rf'"definitions-shop-{vhost}-\d{{4}}-\d\d-\d\d.json"', exported["Content-Disposition"])
    assert "parameters" not in limited.get(f"{url}/export", {"vhost": vhost}).json()
    for query in ({}, {"backup": "1", "vhost": vhost}):
        assert limited.get(f"{url}/export", query).status_code == 403
    for fields in (
        {"vhost": "", "file": upload(file)},
        {"vhost": vhost, "copy": "1"},
        {"vhost": vhost, "source": "copy:1"},
    ):
        assert limited.post(url, fields).status_code == 403


@pytest.mark.slow
def test_a_large_file_is_imported_by_a_job(shop, admin, api, any_broker, vhost):
    file = with_queues(*(f"service-{number}" for number in range(20)))
    file["bindings"] = [
        {"source": "amq.topic", "destination": f"service-{number % 20}", "routing_key": f"event.{number}"}
        for number in range(1200)
    ]
    data = json.dumps(file).encode() + b" " * 20_000_000
    page = submit(admin, shop, vhost=vhost, file=upload(data))
    assert "620 more bindings" in page.text
    report = read_html(admin.post(page.path, page.fields("Download full list")))
    assert "+ binding amq.topic → service-19 (event.1199)" in report
    waiting = page.press("Import")
    assert "0 of 1,220" in waiting.text
    assert "Another import is still running" in page.press("Import").text
    assert "event." not in json.dumps(Job.objects.get().params)
    run_jobs()
    assert "1,220 of 1,220 changes applied." in Page.open(admin, waiting.path).text
    assert AuditEntry.objects.filter(action="definitions.import", outcome="done").count() == 1
    assert post(api, shop, "diff", data, vhost=vhost)["drift"] is False
    assert signed_in(make_user("ada", (Role.ADMINISTRATOR, shop, "other"))).get(waiting.path).status_code == 404
