"""`warren access` gives the same output and exit status locally and remotely."""

import io
import json
import sys
import uuid
from argparse import Namespace
from unittest.mock import Mock

import pytest
from django.core.management import CommandError, call_command

from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.integrations.cli import access, client
from dashboard.integrations.cli.main import run_command_if_remote
from dashboard.integrations.cli.output import CliError
from tests.messages.replays.conftest import watched_broker
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import simulated_cluster

__all__ = ["watched_broker"]
pytestmark = pytest.mark.gate
USERS = ["büro", "escape\x1b[2J\u202e", "billing"]
PATTERNS = {"configure": ".*", "write": "", "read": "orders*"}
DEFINITIONS = {
    "vhosts": [{"name": "/"}],
    "users": [{"name": user, "tags": []} for user in USERS],
    "permissions": [{"user": user, "vhost": "/", **PATTERNS} for user in USERS],
}
# The fields that differ between two plans for the same edits.
PER_RUN = dict.fromkeys(("id", "made_by", "made_at", "applied_by", "applied_at", "ended_at"))


def run_locally(arguments):
    try:
        call_command(*arguments)
    except SystemExit as ended:
        return ended.code
    except CommandError as error:
        sys.stderr.write(f"{error}\n")
        return error.returncode
    return 0


@pytest.fixture
def run(transactional_db, live_server, monkeypatch, capsys):
    """Run a subcommand. Returns the exit status, standard output and standard error."""
    monkeypatch.setenv("WARREN_URL", live_server.url)
    monkeypatch.setenv("WARREN_TOKEN", make_api_client(make_user("root", Role.ADMINISTRATOR)).token)

    def run_subcommand(runner, *arguments, stdin=""):
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(stdin.encode()))))
        return runner(["access", *map(str, arguments)]), *capsys.readouterr()

    return run_subcommand


@pytest.fixture
def run_both(run):
    """Run a check both ways, on a broker that no other test changes. Returns the result, which must be identical."""

    def compare(*arguments, broker="shop", stdin=""):
        local = run(run_locally, *arguments, "--broker", broker, stdin=stdin)
        assert run(run_command_if_remote, *arguments, "--broker", broker, stdin=stdin) == local
        return local

    with simulated_cluster() as cluster:
        cluster.refuses["/api/definitions"] = (200, DEFINITIONS)
        make_broker("shop", management_url=cluster.url())
        yield compare


def test_decisions_and_errors_match(run_both):
    for user in USERS:
        for argument, status in (("queue=orders", 0), ("queue=mail", 1), ("orders", 3)):
            assert run_both("may", user, "/", "queue.purge", argument)[0] == status
    assert run_both("findings", broker="none")[0] == run_both("findings", broker="")[0] == 3


def test_answers_match_across_batches_and_an_invalid_line(run_both):
    queues = [f"orders.{number}" for number in range(1_001)]
    lines = [json.dumps({"user": "büro", "vhost": "/", "operation": "basic.get", "queue": name}) for name in queues]
    lines.insert(1, "{}")
    status, output, error = run_both("ask", stdin="\n".join(lines))
    assert (status, error[:6]) == (3, "Line 2")
    assert [json.loads(line)["queue"] for line in output.splitlines()] == queues
    assert run_both("ask") == (0, "", "")


def test_findings_match_across_pages(run_both, monkeypatch):
    monkeypatch.setattr(client, "_PAGE_SIZE", 2)
    status, text, _ = run_both("findings")
    assert (status, "\x1b" in text) == (0, False)
    status, output, _ = run_both("findings", "--json", "--fail-on", "notice")
    assert status == 1
    assert {json.loads(line)["user"] for line in output.splitlines()} >= set(USERS)


def test_plans_match_and_the_audit_log_names_each_actor(run, watched_broker, vhost, tmp_path):
    user, file = f"cli-{uuid.uuid4().hex}", tmp_path / "plan.json"
    additions = [{"operation": "add_user"}, {"operation": "set_permissions", "vhost": vhost, **PATTERNS}]

    def apply(runner, edits, *options):
        file.write_text(json.dumps([edit | {"user": user} for edit in edits]))
        status, output, notes = run(runner, "apply", "shop", file, *options)
        assert status == 0, notes
        plan = json.loads(output) | PER_RUN
        plan["passwords"] = list(plan["passwords"] or ())
        if plan["connection_check"]:
            del plan["connection_check"]["at"]
        return plan, notes

    local, remote = (
        [
            apply(runner, additions, "--dry-run"),
            apply(runner, additions, "--passwords", "-"),
            apply(runner, [{"operation": "delete_user"}], "--close-connections", "--expected-messages=0"),
        ]
        for runner in (run_locally, run_command_if_remote)
    )

    assert local == remote
    assert [plan["passwords"] for plan, _ in local] == [[], [user], []]
    entries = list(AuditEntry.objects.filter(action="access.apply").order_by("id"))
    assert [entry.via for entry in entries] == ["command", "command", "api", "api"]
    assert (entries[0].who, entries[2].user.username) == (get_command_line_actor().who, "root")


def test_passwords_are_printed_if_waiting_for_a_long_plan_fails(tmp_path, capsys):
    file = tmp_path / "plan.json"
    file.write_text("[]")
    plan = {"id": 1, "state": "applying", "changes": [], "warnings": [], "confirm": None, "passwords": None}
    passwords = {"passwords": {"ann": "generated"}}

    def poll(_path):
        yield plan | {"done": 5}
        raise CliError("Warren is unavailable.")

    warren = Mock(poll_job_status=poll)
    warren.post.side_effect = [plan, {"preview": {"losses": [], "notes": []}}, plan | passwords]
    flags = {"dry_run": False, "close_connections": False, "expected_messages": None, "check": False, "prune": False}
    with pytest.raises(CliError, match="unavailable"):
        access.run(warren, Namespace(verb="apply", broker="shop", plan=str(file), passwords="-", **flags))
    assert json.loads(capsys.readouterr().out) == plan | {"done": 5} | passwords
