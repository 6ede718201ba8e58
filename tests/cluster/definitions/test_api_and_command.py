"""The definitions API and `warren definitions`."""

import io
import json
import stat

import pytest
from django.core.management import CommandError, call_command

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.rabbitmq.definitions import import_calls, import_plan
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.topology.models import DefinitionsUpload
from dashboard.accounts.models import Role
from dashboard.cluster.actions import definitions_import, definitions_run
from tests.accounts.test_commands import manage
from tests.cluster.definitions.conftest import post, queue_names, run_jobs, with_queues
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


def command(*arguments: object) -> tuple[int, str]:
    """Return the exit status and the output or the error."""
    output = io.StringIO()
    try:
        call_command("definitions", *map(str, arguments), stdout=output, stderr=io.StringIO())
    except CommandError as error:
        return error.returncode, str(error)
    except SystemExit as stop:
        return stop.code, output.getvalue()
    return 0, output.getvalue()


def test_bad_requests_change_nothing(shop, api, any_broker, vhost):
    file = with_queues("a")
    for document, query, field in (
        (file, {"vhost": vhost, "dryrun": "true"}, "dryrun"),
        ({**file, "dry_run": True}, {"vhost": vhost}, "dry_run"),
        (file, {"vhost": vhost, "expected_messages": -1}, "expected_messages"),
        (file, {}, "vhost"),
        (with_queues("a", vhost="other"), {"vhost": vhost}, "from_vhost"),
        (b"queues: []", {"vhost": vhost}, "body"),
    ):
        assert list(post(api, shop, "import", document, 422, **query)["errors"]) == [field]
    post(api, shop, "import", {"queues": [{"nmae": "a"}]}, 409, vhost=vhost, delete_extra="true", expected_messages=0)
    assert api.status(f"/brokers/{shop.pk}/definitions?vhost={vhost}-gone") == 404
    post(make_api_client(make_user("ada", Role.OPERATOR)), shop, "import", file, 403, vhost=vhost)
    response = post(api, shop, "import", file, vhost=vhost, dry_run="true")
    assert (response["preview"]["messages"], response["result"], response["diff"]["drift"]) == (0, None, True)
    assert queue_names(any_broker, vhost) == []


def test_deleting_extras_skips_omitted_sections(shop, api, any_broker, vhost):
    any_broker.api("PUT", f"queues/{vhost}/extra", {"durable": True})
    any_broker.api("PUT", f"policies/{vhost}/cap", {"pattern": "^other$", "definition": {"max-length": 5}})
    options = {"vhost": vhost, "delete_extra": "true", "expected_messages": 0}
    post(api, shop, "import", with_queues("a"), **options)
    assert (queue_names(any_broker, vhost), len(any_broker.api("GET", f"policies/{vhost}"))) == (["a"], 1)
    post(api, shop, "import", {"policies": []}, **options)
    assert (queue_names(any_broker, vhost), any_broker.api("GET", f"policies/{vhost}")) == (["a"], [])


@pytest.mark.slow
def test_import_job_can_be_paused_resumed_and_canceled(shop, api, any_broker, vhost, monkeypatch):
    monkeypatch.setattr(definitions_import, "MAX_INLINE", 1)
    monkeypatch.setattr(import_plan, "_CHUNK_SIZE", 1)
    monkeypatch.setattr("brokers.jobs.running_job.SYNC_S", 0)
    job = post(api, shop, "import", with_queues("a", "b", "c"), 202, vhost=vhost)["result"]["job"]
    url, interruptions = f"/brokers/{shop.pk}/definitions/imports/{job}", [jobs.cancel_job, jobs.pause_job]

    def send_and_interrupt(client, differences):
        yield from import_calls.import_records_and_yield_failures(client, differences)
        interruptions.pop()(job)

    monkeypatch.setattr(definitions_run, "import_records_and_yield_failures", send_and_interrupt)
    run_jobs()
    assert (api.get(url)["state"], api.get(url)["sent"]) == ("running", 1)
    jobs.resume_job(job)
    run_jobs()
    assert api.get(url)["message"] == "2 of 3 changes applied. The import was canceled."
    assert (Job.objects.get().state, queue_names(any_broker, vhost)) == ("cancelled", ["a", "b"])
    assert not DefinitionsUpload.objects.exists()
    assert api.status(f"/brokers/{shop.pk}/operations/undo", "POST", {"entry": api.get(url)["entry"]}) == 200
    assert queue_names(any_broker, vhost) == []


def test_timed_out_import_reports_what_was_applied(shop, api, vhost, monkeypatch):
    def send_and_time_out(client, differences):
        yield from import_calls.import_records_and_yield_failures(client, differences)
        raise UnreachableError(ErrorKind.TOO_SLOW, "No response in time.", "")

    monkeypatch.setattr(definitions_run, "import_records_and_yield_failures", send_and_time_out)
    file = {**with_queues("a", "b"), "bindings": [{"source": "amq.topic", "destination": "a"}]}
    result = post(api, shop, "import", file, vhost=vhost)["result"]
    assert (result["state"], result["applied"], result["failures"]) == ("incomplete", 2, [])


def test_exit_status_distinguishes_drift_from_errors(shop, any_broker, vhost, tmp_path):
    path, scope = tmp_path / "definitions.json", ("--vhost", vhost)
    path.write_text(json.dumps(with_queues("a")), encoding="utf-8-sig")
    status, output = command("diff", "shop", path, *scope)
    assert (status, output.splitlines()[0]) == (1, f"+ queue a in {vhost}")
    assert command("import", "shop", path, *scope, "--dry-run")[0] == 0
    assert queue_names(any_broker, vhost) == []
    status, output = command("import", "shop", path, *scope, "--json")
    assert (status, json.loads(output)["result"]["applied"]) == (0, 1)
    assert command("diff", "shop", path, *scope)[0] == 0
    assert command("import", "shop", path, *scope)[1].endswith("Nothing to import.\n")

    any_broker.api("PUT", f"queues/{vhost}/extra", {"durable": True})
    assert command("diff", "shop", path, *scope)[0] == 1
    assert command("diff", "shop", path, *scope, "--ignore-extra")[0] == 0
    assert command("export", "shop", tmp_path / "export.json", *scope) == (0, "")
    assert stat.S_IMODE((tmp_path / "export.json").stat().st_mode) == 0o600
    assert command("diff", "shop", tmp_path / "export.json", *scope)[0] == 0

    for arguments, expected in (
        (("diff", "shop", tmp_path / "missing", *scope), "Can't read"),
        (("diff", "other", path), "no broker named other"),
        (("diff", "shop", path), "--vhost: The file doesn’t name a vhost"),
        (("diff", "shop", path, "--vhost", f"{vhost}-gone"), "There is no vhost"),
        (("export", "shop", "--backup"), "no backup yet"),
        (("import", "shop", path, *scope, "--delete-extra"), "add --expected-messages 0"),
    ):
        status, output = command(*arguments)
        assert (status, expected in output) == (2, True), output
    assert command("import", "shop", path, *scope, "--delete-extra", "--expected-messages", 0)[0] == 0
    assert queue_names(any_broker, vhost) == ["a"]

    path.write_text(json.dumps(with_queues("a", durable=False)))
    status, output = command("import", "shop", path, *scope)
    assert (status, output.splitlines()[:2]) == (1, [f"! queue a in {vhost}", "    durable: true → false"])


@pytest.mark.slow
def test_wrong_data_directory_exits_with_error_status(tmp_path):
    ended = manage(tmp_path / "mistyped", "definitions", "diff", "shop", "definitions.json")
    assert ended.returncode == 2
    assert "There is no Warren database" in ended.stderr
