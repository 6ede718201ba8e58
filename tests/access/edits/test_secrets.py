"""New passwords are shown once; passwords and hashes are never stored or logged."""

import io
import json
import logging
from pathlib import Path
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connection
from django.test import Client

from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import read_html


def dump_database() -> str:
    """Return the contents of all tables as text."""
    with connection.cursor() as cursor:
        tables = connection.introspection.table_names(cursor)
        rows = []
        for table in tables:
            cursor.execute(f'SELECT * FROM "{table}"')
            rows += [repr(tuple(bytes(one) if isinstance(one, memoryview) else one for one in row)) for row in cursor]
    return "\n".join(rows)


@pytest.mark.gate
def test_a_password_is_shown_once(any_place: BrokerSandbox, caplog: pytest.LogCaptureFixture, tmp_path: Path) -> None:
    caplog.set_level(logging.DEBUG)
    place = any_place
    kept = place.user("kept", "kept-secret", "management")
    hashed = place.real.api("GET", f"users/{kept}")["password_hash"]
    root = make_user("root", Role.ADMINISTRATOR)
    browser, api = Client(), make_api_client(root)
    browser.force_login(root)
    base, path = f"/brokers/{place.broker.pk}/access", f"/brokers/{place.broker.pk}/access/plans"
    names = [place.name(f"new{number}") for number in range(3)]
    secrets = [hashed]

    planned = browser.post(f"{base}/edit", {"operation": "add_user", "user": names[0]})
    answer = browser.post(f"{planned.url}/apply")
    (password,) = answer.context["passwords"]
    assert password[1] in read_html(answer)
    secrets.append(password[1])

    body = {
        "edits": [{"operation": "add_user", "user": names[1]}, {"operation": "set_user_tags", "user": kept, "tags": []}]
    }
    made = json.loads(api.call("POST", path, body).content)
    told: dict[str, Any] = json.loads(api.call("POST", f"{path}/{made['id']}/apply").content)
    secrets.append(told["passwords"][names[1]])

    file, out = tmp_path / "plan.json", io.StringIO()
    file.write_bytes("\ufeff".encode() + json.dumps([{"operation": "add_user", "user": names[2]}]).encode("utf-8"))
    call_command("access", "apply", place.broker.name, str(file), "--passwords=-", stdout=out, stderr=io.StringIO())
    secrets.append(json.loads(out.getvalue())["passwords"][names[2]])

    for name, one in zip(names, secrets[1:], strict=True):
        assert place.real.api("GET", f"users/{name}")["name"] == name
        assert len(one) >= 24
    pages = [planned.url, f"{base}/history", f"{base}/edit", "/settings/audit", f"/api/v1{path}/{made['id']}"]
    shown = "\n".join(read_html(browser.get(page)) for page in pages)
    stored = dump_database()
    for secret in secrets:
        assert secret not in shown
        assert secret not in stored
        assert secret not in caplog.text
