"""Editing teams and queue owners through pages, the API and files."""

from io import StringIO
from pathlib import Path

import pytest
from django.core.management import CommandError, call_command
from django.test import Client

from brokers.alerts.models import Channel
from brokers.registry.models import Broker
from brokers.teams.models import QueueProfile, Team
from dashboard.accounts.models import AuditEntry, Role
from tests.alerts.pages.test_pages import make_client
from tests.alerts.rows import make_webhook
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import read_html

pytestmark = pytest.mark.gate

FILE = """\
- name: Payments
  runbook: https://wiki/payments
  members: [ada]
  queues:
    - pay.*
    - {broker: prod, vhost: hr}
  notify: pay
  escalate_after: 5m
"""


@pytest.fixture
def admin(prod: Broker) -> Client:
    make_webhook("pay", prod.management_url)
    return make_client(make_user("ada", Role.ADMINISTRATOR))


def test_team_is_created_edited_and_deleted_through_pages(admin: Client) -> None:
    assert admin.post("/settings/teams/new", {"name": "Payments", "runbook": "javascript:alert(1)"}).status_code == 422
    url = admin.post("/settings/teams/new", {"name": "Payments", "notify": "pay"}).url
    assert "already exists" in read_html(admin.post("/settings/teams/new", {"name": "payments"}))
    assert admin.post(f"{url}/patterns/new", {}).status_code == 422
    for name in ("pay.*", "mail", "mail"):
        admin.post(f"{url}/patterns/new", {"include": name})
    assert "Use &quot;pay*&quot;" not in read_html(admin.get(url))
    assert "Use &quot;pay*&quot;" in read_html(admin.post(f"{url}/patterns/new", {"include": "^pay"}, follow=True))
    admin.post(f"{url}/members/new", {"username": "ada"})
    for name in ("mail", "^pay"):
        admin.post(f"{url}/remove", {"broker": "", "vhost": "", "name": name})
    admin.post(f"{url}/edit", {"name": "Billing", "escalate_to": "pay", "escalate_after": "5"})
    team = Team.objects.get()
    assert (team.name, team.queues, team.members.get().username) == ("Billing", [{"name": "pay.*"}], "ada")
    page = read_html(admin.get(url))
    assert "3 queues" in page
    assert "pay after 5 min" in page
    for receives_problems in (False, True):
        Channel.objects.update(problems=receives_problems)
        assert ("This team isn’t notified" in admin.get(url).text) is not receives_problems

    listed = read_html(admin.get("/queues?owner=Billing", follow=True))
    assert ("failed-payments" in listed, "ship.labels" in listed) == (True, False)
    assert "Delete team" in read_html(admin.get(f"{url}/delete"))
    admin.post(f"{url}/delete")
    assert not Team.objects.exists()


def test_operator_can_assign_only_queues_in_their_vhost(prod: Broker) -> None:
    team = Team.objects.create(name="Payments", queues=[{"name": "pay.*"}])
    client = make_client(make_user("olga", (Role.OPERATOR, prod, "shop")))
    queues = [f"broker={prod.pk}&vhost={place}" for place in ("shop&name=mail", "hr&name=salaries")]
    page = read_html(client.post("/settings/teams/unowned", {"queue": queues, "team": team.pk}, follow=True))
    assert "Assigned an owner to 1 queue." in page
    assert [(profile.name, profile.team) for profile in QueueProfile.objects.all()] == [("mail", team)]

    form = {"team": "", "description": "Sends <b>receipts</b>.", "runbook": "http://wiki/mail"}
    assert client.post(f"/brokers/{prod.pk}/queue/owner?vhost=hr&name=salaries", form).status_code == 404
    assert client.post(f"/brokers/{prod.pk}/queue/owner?vhost=shop&name=mail", form).status_code == 302
    page = read_html(client.get(f"/brokers/{prod.pk}/queue/activity?vhost=shop&name=mail"))
    assert all(text in page for text in ("No owner", "Sends &lt;b&gt;receipts", 'href="http://wiki/mail"'))
    assert AuditEntry.objects.filter(action="queue.edit_owner", vhost="shop", subject="mail").exists()
    assert client.post(f"/settings/teams/{team.pk}/delete").status_code == 403


def test_api_manages_teams_and_ownership(prod: Broker, admin: Client) -> None:
    api, viewer = make_api_client(make_user(None, Role.ADMINISTRATOR)), make_api_client(make_user(None, Role.VIEWER))
    body = {"name": "Payments", "members": ["ada"], "queues": [{"name": "pay.*"}], "notify": ["pay"]}
    assert viewer.status("/teams", "POST", body) == 403
    team = api.call("POST", "/teams", body).json()
    assert (team["queue_count"], team["escalate_after"]) == (3, "15m")
    conflict = api.call("POST", "/teams", body | {"name": "Other", "members": ["nobody"]})
    assert (conflict.status_code, conflict.json()["errors"].keys()) == (422, {"members", "queues"})

    change, path = {"vhost": "shop", "name": "mail", "owner": "Payments"}, f"/brokers/{prod.pk}/ownership"
    assert viewer.status(path, "PUT", change) == 403
    assert api.call("PUT", path, change).json()["owned_by"] == "assignment"
    unowned = viewer.get(f"{path}?owner=(none)&vhost=shop")["items"]
    assert [queue["name"] for queue in unowned] == ["failed-all", "ship.labels"]

    channel = f"/alerts/channels/{Channel.objects.get().pk}"
    assert "these teams first: Payments" in api.call("DELETE", channel).json()["detail"]
    api.call("PATCH", channel, {"name": "billing"})
    assert viewer.get(f"/teams/{team['id']}")["notify"] == ["billing"]
    assert api.call("PUT", f"/teams/{team['id']}", {"name": "Billing"}).json()["members"] == ["ada"]
    assert api.status(f"/teams/{team['id']}", "DELETE") == 204
    assert not QueueProfile.objects.exists()


def test_teams_can_be_exported_and_imported(admin: Client, tmp_path: Path) -> None:
    def apply_teams_file(text: str, *options: str) -> str:
        (tmp_path / "teams.yaml").write_text(text)
        output = StringIO()
        call_command("teams", "apply", str(tmp_path / "teams.yaml"), *options, stdout=output)
        return output.getvalue()

    assert apply_teams_file(FILE, "--dry-run") == apply_teams_file(FILE) == "+ Payments\n"
    assert apply_teams_file(read_html(admin.get("/settings/teams/export"))) == "No changes.\n"
    assert apply_teams_file(FILE.replace("  members: [ada]\n", "")) == "No changes.\n"
    for text, error in (
        (FILE.replace("vhost:", "vhosts:"), "Line 6: queues: Entry 2, vhosts: Unknown field."),
        (FILE.replace("notify: pay", "notify: sms"), "Payments: notify: There is no channel “sms”."),
        (FILE.replace("Payments", "Billing"), "The team “Payments” already owns"),
    ):
        with pytest.raises(CommandError, match=error):
            apply_teams_file(text)
    assert apply_teams_file(FILE.replace("Payments", "Billing"), "--prune") == "+ Billing\n- Payments\n"
    assert Team.objects.get().escalate_after_ms == 300_000
