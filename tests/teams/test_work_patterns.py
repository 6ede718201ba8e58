"""Overriding a queue's work pattern in its dialog, the API and team files."""

from io import StringIO
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command

from brokers.registry.models import Broker
from dashboard.accounts.models import AuditChange, Role
from tests.alerts.pages.test_pages import make_client
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import read_html


def test_dialog_validates_audits_and_shows_the_work_pattern(prod: Broker) -> None:
    client = make_client(make_user("olga", (Role.OPERATOR, prod, "shop")))
    url = f"/brokers/{prod.pk}/queue/expect?vhost=shop&name=mail"
    for pattern, interval in (("batch", "soon"), ("batch", "0"), ("batch", "nan"), ("", "1h"), ("nightly", "")):
        assert client.post(url, {"work_pattern": pattern, "work_interval": interval}).status_code == 422
    assert client.post(url, {"work_pattern": "batch", "work_interval": "60m"}).status_code == 302
    assert 'value="1h"' in read_html(client.get(url))
    assert "Periodic batches, every 1 h" in read_html(client.get(url.replace("/expect", "/rest")))
    assert AuditChange.objects.get().after == {"work_pattern": "batch", "work_interval": "1h"}


def test_profile_takes_precedence_over_the_team_file(prod: Broker, tmp_path: Path) -> None:
    api, path = make_api_client(make_user(None, Role.ADMINISTRATOR)), f"/brokers/{prod.pk}/ownership"

    def apply_file(fields: str) -> None:
        (tmp_path / "teams.yaml").write_text(f"- name: Payments\n  queues: [pay.refund, {{name: pay.*, {fields}}}]")
        call_command("teams", "apply", str(tmp_path / "teams.yaml"), stdout=StringIO())

    def change(**fields: str) -> tuple[object, ...]:
        assert api.status(path, "PUT", {"vhost": "shop", "name": "pay.refund", **fields}) == 200
        work = api.get(f"/brokers/{prod.pk}/queues/shop/pay.refund")["work"]
        return work["pattern"], work["interval_s"], work["source"]

    with pytest.raises(CommandError, match="Use one of these work patterns"):
        apply_file("work_pattern: nightly")
    assert api.status(path, "PUT", {"vhost": "shop", "name": "mail", "work_interval": "1h"}) == 422
    apply_file("work_pattern: batch, work_interval: 1d")
    assert change(work_pattern="long_jobs", work_interval="10m") == ("long_jobs", 600, "owner")
    assert change(description="A client that doesn't know these fields") == ("long_jobs", 600, "owner")
    assert change(work_pattern="") == ("batch", 86_400, "owner")
    apply_file("vhost: shop")
    assert change() == (None, None, None)
