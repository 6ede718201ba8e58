"""The command line against a Warren that serves HTTP, with a real broker behind it."""

import io
import json
import os
import subprocess
import sys
import uuid

import pytest
from django.core.management import call_command

from brokers.alerts.models import Rule
from brokers.findings.models import Occurrence
from brokers.messages.jobs.archive.archiving import archive_messages
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import AuditEntry, Role
from dashboard.core.config.data_folder import BASE_DIR
from dashboard.integrations.cli import client
from dashboard.integrations.cli.main import run_command_if_remote
from tests.messages.replays.conftest import shop, watched_broker, worker
from tests.problems.support import queue_without_consumers, store_advice, store_poll
from tests.shell.api.conftest import make_api_client
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue

__all__ = ["shop", "watched_broker", "worker"]
pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
RULES = "- name: Backlog\n  measure: ready\n  above: 5\n"


@pytest.fixture
def warren(live_server, monkeypatch, capsys):
    """Run a command as an administrator. Returns the exit status, standard output and standard error."""
    monkeypatch.setenv("WARREN_URL", live_server.url)
    monkeypatch.setenv("WARREN_TOKEN", make_api_client(make_user("root", Role.ADMINISTRATOR)).token)
    monkeypatch.setattr(client, "_POLL_S", 0.05)

    def run(*arguments):
        status = run_command_if_remote([str(argument) for argument in arguments])
        return status, *capsys.readouterr()

    return run


def test_problems_can_be_filtered_by_recommendation(warren):
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    for option, expected in (("include", [False, True]), ("exclude", [False]), ("only", [True])):
        items = json.loads(warren("problems", "shop", "--json", "--recommendations", option)[1])
        assert [item["recommendation"] for item in items] == expected


def test_table_of_problems_leaves_out_recommendations_unless_asked(warren):
    store_advice(store_poll(queue_without_consumers("a", "orders")), "a", "orders")
    _, table, note = warren("problems")
    assert (len(table.splitlines()), note) == (2, "1 recommendation not shown. Add --recommendations include.\n")
    assert "not replicated" in warren("problems", "--recommendations", "include")[1]
    assert len(json.loads(warren("problems", "--json")[1])) == 2


def test_system_problems_are_mentioned_and_listed_separately(warren):
    Occurrence.objects.create(
        kind="disk", severity="warning", title="Disk is filling", started_ms=1, since_ms=1, source="system"
    )
    status, output, note = warren("problems", "--json")
    assert (status, json.loads(output)) == (0, [])
    assert "Warren itself has 1 open problem" in note
    assert "Disk is filling" in warren("problems", "--own")[1]


def test_cli_fetches_every_page_of_a_list(warren, monkeypatch, tmp_path):
    monkeypatch.setattr(client, "_PAGE_SIZE", 2)
    queues = [snapshot_queue("shop", name, ready=ready) for name, ready in (("a", 1), ("b\x1b[2J", 1200), ("c", 0))]
    append_snapshot(make_broker("prod", paused=True), {Kind.QUEUE: queues})
    status, table, warning = warren("queues", "prod", "--sort", "ready")
    assert (status, [line.split()[1] for line in table.splitlines()]) == (0, ["QUEUE", "b\\u001b[2J", "a", "c"])
    assert "1,200" in table
    assert "prod has no current data" in warning
    for column in ("name", "unacked", "consumers", "lag"):
        assert len(json.loads(warren("queues", "prod", "--backlog", "--sort", column, "--json")[1])) == 2
    selection = "--include", "a,b*", "--include", "c", "--exclude", "b*", "--work-queues-only"
    assert [queue["name"] for queue in json.loads(warren("queues", "prod", *selection, "--json")[1])] == ["a", "c"]
    assert warren("queues", "test") == (1, "", "There is no broker named test. Available brokers: prod.\n")
    assert json.loads(warren("problems", "prod", "--json")[1]) == []
    assert warren("problems", "prod") == (0, "", "No problems found.\n")

    environment = {**os.environ, "WARREN_DATA_DIR": str(tmp_path / "data")}
    command = [sys.executable, BASE_DIR / "manage.py", "--url", environment.pop("WARREN_URL"), "brokers"]
    assert "prod" in subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
    assert not (tmp_path / "data").exists()


@pytest.mark.slow
def test_cli_can_peek_and_replay(warren, watched_broker, vhost, shop, worker, capsys):
    shop.dead_letter([b"a", b"\xff"])
    status, lines, _ = warren("messages", "peek", "shop", vhost, "dead", "--json")
    call_command("messages", "peek", "shop", vhost, "dead")
    remote, local = ([json.loads(line) for line in text.splitlines()] for text in (lines, capsys.readouterr().out))
    assert (status, [line | {"redelivered": True} for line in remote]) == (0, local)

    viewer = make_api_client(make_user("viewer", Role.VIEWER)).token
    status, _, error = warren("replay", "shop", vhost, "dead", "--token", viewer)
    assert (status, "requires the operator role" in error) == (1, True)
    token = json.loads(warren("replay", "shop", vhost, "dead", "--dry-run")[1])["confirmation"]
    status, counts, _ = warren("replay", "shop", vhost, "dead", "--confirmation", token)
    assert (status, json.loads(counts)["sent"], shop.bodies("work")) == (0, 2, [b"a", b"\xff"])
    entry = AuditEntry.objects.get(action="letters.replay", outcome="done")
    assert (entry.via, entry.user.username) == ("api", "root")

    shop.dead_letter([b"lost"])
    status, counts, error = warren("replay", "shop", vhost, "dead", "--to-exchange", "orders", "--key", "nowhere")
    assert (status, json.loads(counts)["unroutable"], "1 message not delivered" in error) == (1, 1, True)


def test_cli_manages_alert_rules(warren, tmp_path):
    file = tmp_path / "rules.yaml"
    file.write_text(RULES)
    assert warren("rules", "apply", file, "--dry-run") == (0, "+ Backlog\n", "")
    assert (
        warren("rules", "apply", file, "--token", make_api_client(make_user("operator", Role.OPERATOR)).token)[0] == 1
    )
    assert not Rule.objects.filter(name="Backlog").exists()
    assert json.loads(warren("rules", "apply", file, "--prune", "--json")[1])["added"] == ["Backlog"]
    assert warren("rules", "backtest", file) == (0, "", "Backlog would have fired 0 times.\n")
    for options in ([], ["--json"]):
        assert warren("rules", "export", file, *options)[0] == 0
        assert warren("rules", "apply", file) == (0, "No changes.\n", "")
    limited = make_api_client(make_user("limited", (Role.VIEWER, make_broker(), "mine"))).token
    assert warren("rules", "export", "--token", limited)[1] == "[]\n"
    for text, error in (("", "would delete every rule"), (f"{RULES}  abve: 1\n", "Line 4: abve")):
        file.write_text(text)
        status, _, message = warren("rules", "apply", file, "--prune")
        assert (status, error in message, Rule.objects.count()) == (1, True, 1)


def test_cli_can_export_and_import_definitions(warren, watched_broker, vhost, shop, worker, tmp_path, capsys):
    file, scope = tmp_path / "definitions.json", ("--vhost", vhost)
    assert warren("definitions", "export", "shop", file, *scope)[0] == 0
    assert file.stat().st_mode & 0o777 == 0o600
    assert warren("definitions", "diff", "shop", file, *scope)[0] == 0
    shop.channel.queue_declare("extra", durable=True)
    shop.channel.basic_publish("", "extra", b"keep")
    assert warren("definitions", "diff", "shop", file, *scope, "--ignore-extra")[0] == 0
    document = json.loads(file.read_text())
    document["exchanges"] += [{"name": f"new-{number}", "type": "direct"} for number in range(30)]
    file.write_text(json.dumps(document))
    with pytest.raises(SystemExit):
        call_command("definitions", "diff", "shop", str(file), *scope)
    local = capsys.readouterr().out
    assert warren("definitions", "diff", "shop", file, *scope) == (1, local, "")

    status, _, error = warren("definitions", "import", "shop", file, *scope, "--delete-extra")
    assert (status, "add --expected-messages 1" in error) == (2, True)
    confirmed = ("--delete-extra", "--expected-messages", 1, "--json")
    status, response, _ = warren("definitions", "import", "shop", file, *scope, *confirmed)
    assert (status, json.loads(response)["result"]["applied"]) == (0, 31)
    assert warren("definitions", "diff", "shop", file, *scope)[0] == 0


def test_errors_explain_what_to_do(warren, live_server):
    cases = {
        ("brokers", "--token", "wrn_revoked"): (1, "invalid, revoked or expired"),
        ("brokers", "--token", "a\nb"): (1, "start with wrn_"),
        ("brokers", "--token", ""): (1, "Set WARREN_TOKEN"),
        ("brokers", "--url", "warren.example.com"): (1, "Invalid URL"),
        ("brokers", "--url", f"{live_server.url}/wrong"): (1, "Check the URL"),
        ("rules", "export", "--url", ""): (1, "Set --url"),
        ("readiness", "prod", "--url", "http://127.0.0.1:9"): (2, "Can't connect to http://127.0.0.1:9: Connection"),
        ("token", "list"): (1, "Unset WARREN_URL"),
        ("messages", "export", "prod", "/", "q"): (1, "only on Warren's machine"),
    }
    for arguments, (expected, message) in cases.items():
        status, output, error = warren(*arguments)
        assert (status, output, message in error) == (expected, "", True), (arguments, error)
    assert run_command_if_remote(["up"]) is None


def test_search_prints_the_story_of_a_message(warren, watched_broker, vhost, shop):
    shop.dead_letter([b'{"order": 991234}', b"{}"])
    archive_messages(watched_broker, vhost, "dead", 2, "sam")
    status, table, summary = warren("search", "order", "991234", "--broker", "shop")
    assert (status, summary) == (0, "Searched 2 messages and found 1.\n")
    assert table.index("order 991234") < table.index("Rejected by a consumer") < table.index("archived by sam")
    assert warren("search", "order:1")[:2] == (1, "")


def test_unknown_vhost_is_a_warning_and_lower_bounds_are_marked(warren):
    queues = [snapshot_queue("shop", "a", ready=1, time_lag=42, lag_source=3)]
    append_snapshot(make_broker("prod"), {Kind.QUEUE: queues, Kind.VHOST: [SnapshotObject("", "shop")]})
    warning = "Warning: There is no vhost named shpo. Available vhosts: shop.\n"
    for command in (["queues", "prod"], ["problems"]):
        status, output, errors = warren(*command, "--vhost", "shpo", "--json")
        assert (status, json.loads(output)) == (0, [])
        assert errors.startswith(warning)
    status, output, errors = warren("readiness", "prod", "--vhost", "shop")
    assert warren("readiness", "prod", "--vhost", "shpo")[::2] == (status, errors)
    assert warren("queues", "prod", "--vhost", "shop", "--name", "none")[0] == 0
    assert "> 42 s" in warren("queues", "prod", "--no-color", "-v", "2")[1]
    with pytest.raises(SystemExit, match="2"):
        warren("queues", "prod", "-v", "shop")


@pytest.mark.slow
def test_remote_access_matches_the_local_command(warren, watched_broker, vhost, tmp_path, capsys, monkeypatch):
    user, plan = f"cli-{uuid.uuid4().hex}", tmp_path / "plan.json"
    patterns = {"configure": ".*", "write": ".*", "read": "orders*"}
    edits = [{"operation": "add_user"}, {"operation": "set_permissions", "vhost": vhost, **patterns}]
    plan.write_text(json.dumps([edit | {"user": user} for edit in edits]))
    question = ("access", "may", user, vhost, "queue.purge", "queue=orders", "--broker", "shop")
    assert warren("access", "apply", "shop", plan, "--dry-run")[0] == 0
    assert warren(*question)[0] == 1
    status, output, _ = warren("access", "apply", "shop", plan, "--passwords", "-")
    try:
        assert (status, list(json.loads(output)["passwords"])) == (0, [user])
        remote = warren(*question)
        call_command(*question)
        assert remote == (0, capsys.readouterr().out, "")

        lines = json.dumps({"user": user, "vhost": vhost, "operation": "basic.get", "queue": "other"}) + "\n{}\n"
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(lines.encode()))))
        status, output, error = warren("access", "ask", "--broker", "shop")
        assert (status, json.loads(output)["allowed"], error.startswith("Line 2")) == (3, False, True)

        status, output, _ = warren("access", "findings", "--broker", "shop", "--json", "--fail-on", "notice")
        call_command("access", "findings", "--broker", "shop", "--json")
        assert status == 1
        # Other tests change the broker's users between the two reads.
        assert set(output.splitlines()) & set(capsys.readouterr().out.splitlines())
    finally:
        plan.write_text(json.dumps({"edits": [{"operation": "delete_user", "user": user}]}))
        assert warren("access", "apply", "shop", plan)[0] == 0


@pytest.mark.slow
def test_access_errors_never_look_like_a_denial(warren, tmp_path):
    file = tmp_path / "definitions.json"
    file.write_text(json.dumps({"users": [], "vhosts": [{"name": "/"}], "permissions": []}))

    def may(*options, **variables):
        environment = {**os.environ, "WARREN_DATA_DIR": str(tmp_path / "data"), **variables}
        command = [sys.executable, BASE_DIR / "manage.py", "access", "may", "ann", "/", "connect", *options]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        return result.returncode, '"allowed": false' in result.stdout

    assert may("--definitions", file) == (1, True)
    assert may("--broker", "none") == may("--typo") == may("--broker", "none", WARREN_URL="") == (3, False)


def test_cli_manages_dashboards(warren, tmp_path):
    file, local = tmp_path / "dashboards.yaml", io.StringIO()
    file.write_text("- name: Wall\n  panels:\n  - series: [{metric: ready, top: 5}]\n")
    for options in (["--dry-run"], ["--private"], []):
        assert warren("dashboards", "apply", file, *options) == (0, "+ Wall\n", "")
    call_command("dashboards", "export", stdout=local)
    assert warren("dashboards", "export", "--private") == (0, local.getvalue(), "")
    file.write_text(local.getvalue().replace("Wall", "Desk"))
    call_command("dashboards", "apply", str(file), stdout=local)
    assert warren("dashboards", "apply", file, "--prune") == (0, "- Wall\n", "")
    assert "Wall" not in warren("dashboards", "export")[1]
    assert "Wall" in warren("dashboards", "export", "--private")[1]


def test_cli_manages_teams(warren, tmp_path):
    file, operator = tmp_path / "teams.yaml", make_api_client(make_user("operator", Role.OPERATOR)).token
    file.write_text("- name: Payments\n")
    assert (
        warren("teams", "apply", file, "--token", operator)[0] == warren("teams", "export", "--token", operator)[0] == 1
    )
    assert warren("teams", "apply", file, "--dry-run") == warren("teams", "apply", file) == (0, "+ Payments\n", "")
    file.write_text("")
    assert "would delete every team" in warren("teams", "apply", file, "--prune")[2]
    assert warren("teams", "export", file)[0] == 0
    assert warren("teams", "apply", file, "--prune") == (0, "No changes.\n", "")
