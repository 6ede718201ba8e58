"""Every entry point gives the same answer on how a default quorum dead-letter queue can be read."""

import json

import pytest
from django.core.management import CommandError, call_command

from brokers.core.text.queue_links import build_dead_letters_url
from dashboard.accounts import tokens
from dashboard.accounts.models import AuditEntry, Role
from tests.integrations.cli.test_remote import warren  # noqa: F401 - a fixture
from tests.integrations.mcp.test_read_tools import Assistant
from tests.messages.reading.conftest import COUNT
from tests.support.builders import make_user
from tests.support.messages.archive import get_visible_rows
from tests.support.messages.scans import run_replay_job, run_scan_jobs
from tests.support.warren.pages import Page, signed_in

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.fixture(autouse=True)
def require_carried_counts(broker):
    if broker.release < (4, 3):
        pytest.skip("Messages can arrive over the delivery limit only on 4.3 and later.")


def assert_nothing_changed(incident):
    assert list(incident.fetch_policies()) == ["defaults"]
    assert not get_visible_rows().exists()
    incident.assert_intact("dead")


def test_pages_and_the_api_agree(incident):
    client = incident.client
    # A hosted broker's operator policy doesn't matter unless it sets a delivery limit.
    incident.set_policy("hosted", {"max-length": 900_000}, kind="operator-policies")

    page = Page.open(client, build_dead_letters_url(incident.broker.pk, incident.vhost, "dead"))
    predicted = client.get(f"{incident.api_url}/scan/plan").json()
    assert (predicted["predicted"], predicted["complete"]) == (COUNT, True)
    assert "A temporary policy raises" in predicted["plan"]["detail"]
    assert predicted["plan"]["title"] in page.text
    assert "allow_policy" in incident.post(f"{incident.api_url}/scan", allow_policy=False).json()["detail"]
    page.press(f"Peek at {COUNT} messages")
    run_scan_jobs()
    assert incident.count_scanned("dead") == COUNT

    url = f"{incident.api_url}/messages?count=100"
    refusal = client.get(f"{url}&allow_policy=false")
    assert (refusal.status_code, "set allow_policy to true" in refusal.json()["detail"]) == (422, True)
    assert client.get(f"{incident.api_url}/messages/plan?allow_policy=false").json()["needs_policy"]
    assert signed_in(make_user("viewer", Role.VIEWER)).get(url).status_code == 403
    peeked = client.get(url).json()
    assert [message["delivery_count"] for message in peeked["messages"]] == [21] * COUNT
    assert peeked["plan"] == predicted["plan"]
    assert AuditEntry.objects.filter(action="letters.look", outcome="done", who="admin").exists()
    assert_nothing_changed(incident)


def test_mcp_replay_names_its_option(incident):
    assistant = Assistant(tokens.create_token(incident.admin, "assistant", assistants_act=True)[0])
    place = {"broker": "shop", "vhost": incident.vhost, "queue": "dead"}
    assert "allow_policy=true" in assistant.ask("replay_messages", **place, allow_policy=False)
    assert f"{COUNT} would go to work" in assistant.ask("replay_messages", **place)
    assert_nothing_changed(incident)


def test_local_and_remote_commands_name_their_flag(incident, warren, capsys):  # noqa: F811
    def run_locally(*arguments):
        try:
            call_command(*arguments)
        except CommandError as error:
            return 1, "", str(error)
        except SystemExit as end:
            return end.code, *capsys.readouterr()
        return 0, *capsys.readouterr()

    place = ("shop", incident.vhost, "dead")
    dry_run = ("replay", *place, "--to-own-queue", "--dry-run")
    for run in (run_locally, warren):
        status, _, error = run(*dry_run, "--no-allow-policy")
        assert (status, "use --allow-policy" in error, "allow_policy" in error) == (1, True, False), error
        status, output, error = run(*dry_run)
        assert (status, json.loads(output)["examined"]) == (0, COUNT), error
    assert_nothing_changed(incident)


def test_dry_run_reads_without_a_scan_and_its_token_starts_the_replay(incident):
    body = {"broker_id": incident.broker.pk, "vhost": incident.vhost, "queue": "dead", "to_own_queue": True}
    unread = incident.post("/api/v1/replays", **body, dry_run=True, allow_policy=False).json()
    assert (unread["examined"], unread["needs_policy"], "allow_policy" in unread["why"]) == (0, True, True)
    report = incident.post("/api/v1/replays", **body, dry_run=True).json()
    assert (report["examined"], report["go"][0]["queues"]) == (COUNT, ["work"])
    assert incident.post("/api/v1/replays", **body, confirmation=report["confirmation"]).status_code == 201
    run_replay_job()
    assert (incident.count("work"), incident.count("dead")) == ((COUNT, 0), (0, 0))


def test_no_policy_is_suggested_if_it_cannot_help(incident):
    incident.set_policy("cap", {"delivery-limit": 20}, kind="operator-policies")
    for query in ("", "?allow_policy=true"):
        detail = incident.client.get(f"{incident.api_url}/messages{query}").json()["detail"]
        assert ("Archive them" in detail, "allow_policy" in detail) == (True, False)
    with pytest.raises(CommandError, match="Use --take"):
        call_command("messages", "peek", "shop", incident.vhost, "dead", "--allow-policy")
    refusal = incident.post(f"{incident.api_url}/limit-policy")
    assert (refusal.status_code, "operator policy cap" in refusal.json()["detail"]) == (409, True)
    assert_nothing_changed(incident)
