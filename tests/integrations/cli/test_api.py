"""`warren api`, and the identity of a local command."""

import json

import pytest
import requests

from brokers.metrics.series.metrics import Kind
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.shell.api.openapi import build_openapi_document
from dashboard.shell.api.urls import api
from tests.shell.api.conftest import make_api_client
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = pytest.mark.gate


@pytest.fixture
def prod(terminal):
    queues = [snapshot_queue("/", name, ready=1) for name in ("a/b", "büro", "c\x1b[2J\x9b")]
    append_snapshot(make_broker("prod", paused=True), {Kind.QUEUE: queues})


def test_get_prints_json_pages_and_files(terminal, prod):
    for path in ("brokers/prod/queues/%2F/a%2Fb", "/api/v1/brokers/prod/queues/%2F/a%2Fb"):
        assert json.loads(terminal.run_both("api", path)[1])["name"] == "a/b"
    page = json.loads(terminal.run_both("api", "brokers/prod/queues?page_size=1", "-X", "get", "-f", "name=büro")[1])
    assert [queue["name"] for queue in page["items"]] == ["büro"]
    output = terminal.run_both("api", "brokers/prod/queues?page_size=1", "--paginate")[1]
    assert (len(json.loads(output)), "\x9b" in output) == (3, False)
    status, output, _ = terminal.run_both("api", "problems.csv")
    assert (status, "severity" in output.splitlines()[0]) == (0, True)
    assert terminal.run_both("api", "team-file") == (0, "[]\n", "")


def test_changes_are_audited_as_the_command_or_the_token(terminal, prod):
    for run in (terminal.run_locally, terminal.run_remotely):
        status, output, _ = run("api", "annotations", "-f", "text=2.4", "-F", "broker_id=prod", "-F", "vhost=null")
        note = json.loads(output)
        assert (status, note["text"], note["vhost"]) == (0, "2.4", None)
        assert run("api", f"annotations/{note['id']}", "-X", "DELETE") == (0, "", "")
    entries = AuditEntry.objects.order_by("id").values_list("via", "who")
    assert list(entries) == [("command", get_command_line_actor().who)] * 2 + [("api", "root")] * 2


def test_fields_are_query_parameters_if_there_is_an_input(terminal):
    result = terminal.run_both("api", "team-file/apply", "--input", "-", "-F", "dry_run=true", stdin=b"- name: Pay\n")
    assert json.loads(result[1])["added"] == ["Pay"]


def test_errors_name_their_cause(terminal):
    for arguments, message in (
        (["nothing"], "(HTTP 404)"),
        (["annotations", "-X", "POST"], "text: "),
        (["annotations", "-f", "text"], "NAME=VALUE"),
        (["annotations", "-f", "text=a", "--paginate"], "only with GET"),
        (["openapi.json", "--paginate"], "no pages"),
        ([f"{terminal.url}/api/v1/brokers"], "Enter a path"),
        (["../../metrics"], "Enter a path"),
    ):
        status, output, error = terminal.run_both("api", *arguments)
        assert (status, output, message in error) == (1, "", True), error


def test_remote_calls_have_only_the_permissions_of_their_token(terminal):
    terminal.token = make_api_client(make_user("viewer", Role.VIEWER)).token
    assert "(HTTP 403)" in terminal.run_remotely("api", "team-file")[2]


def test_a_network_request_that_looks_like_a_local_one_is_anonymous(terminal):
    response = requests.get(f"{terminal.url}/api/v1/brokers", headers={"Host": "localhost"}, timeout=60)
    assert response.status_code == 401


@pytest.mark.slow
def test_no_route_needs_a_signed_in_user(terminal, prod):
    paths = [
        path.replace("{broker_id}", "prod")
        for path, one in build_openapi_document(api)["paths"].items()
        if "get" in one
    ]
    results = {path: terminal.run_locally("api", path)[2] for path in paths if "{" not in path}
    assert len(results) > 50
    assert {path: error for path, error in results.items() if "HTTP 500" in error or "HTTP 401" in error} == {}
    assert "belong to a member" in terminal.run_locally("dashboards", "export", "--private")[2]
