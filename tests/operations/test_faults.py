"""Operations when a read fails, a response never comes, or Warren is killed between two steps."""

import os
import signal
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import requests
from django.db import connections

from brokers.jobs.models import Job
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry import connections as broker_connections
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.common.confirmations.contract import (
    NO_CONSENT,
    ConfirmationRequiredError,
    Consent,
    issue_confirmation_token,
)
from dashboard.operations.actions import outcome_checks, step_report, steps
from dashboard.operations.actions.batch_operations import Batch, Selection, run_bulk_operation
from dashboard.operations.actions.undo import undo_audit_entry
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker, run_job_inline
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db(transaction=True)


class Proxy(BaseHTTPRequestHandler):
    """Passes requests on to the management API. It can fail reads, and holds changes back until `release` is set."""

    def handle_request(self):
        server, body = self.server, self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command != "GET":
            server.release.wait(scale_timeout(60))
        status, content = 500, b"{}"
        if not (self.command == "GET" and server.fails_reads):
            headers = {name: self.headers[name] for name in ("Authorization", "Content-Type") if name in self.headers}
            answer = requests.request(
                self.command, server.target + self.path, data=body, headers=headers, timeout=scale_timeout(30)
            )
            status, content = answer.status_code, answer.content
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_DELETE = handle_request  # noqa: N815 - http.server's names

    def log_message(self, *args):
        pass


@pytest.fixture
def proxy(any_broker):
    server = ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    server.target, server.fails_reads, server.release = any_broker.management, False, threading.Event()
    # Warren has hung up by the time a held response is written.
    server.handle_error = lambda *_: None
    server.broker = register_test_broker(replace(any_broker, management=f"http://127.0.0.1:{server.server_address[1]}"))
    threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
    yield server
    server.release.set()
    server.shutdown()
    server.server_close()


def test_form_is_not_shown_if_its_values_cannot_be_loaded(proxy, vhost):
    client, url = signed_in(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{proxy.broker.pk}/operations/vhost.set"
    proxy.fails_reads = True
    page = Page.open(client, url, vhost=vhost)
    assert "500" in page.text
    assert "Tracing" not in page.text
    proxy.fails_reads = False
    assert "Tracing" in page.follow("Try again").text


def test_timed_out_operation_has_an_unknown_outcome(proxy, any_broker, vhost, monkeypatch):
    monkeypatch.setattr(broker_connections, "LIST_LIMITS", Limits(connect=2.5, read=2.0, total=2.5))
    monkeypatch.setattr(steps, "CHECK_FOR_S", 0)
    any_broker.api("PUT", f"exchanges/{vhost}/orders", {"type": "topic"})
    api, base = make_api_client(make_user("root", Role.ADMINISTRATOR)), f"/brokers/{proxy.broker.pk}/operations"
    answer = api.call("POST", f"{base}/exchange.delete", {"vhost": vhost, "name": "orders"})
    assert (answer.status_code, "Warren is checking" in answer.json()["detail"]) == (504, True)
    entry = AuditEntry.objects.get(action="exchange.delete")
    assert entry.outcome == ""

    with monkeypatch.context() as patch:
        patch.setattr(outcome_checks, "CHECK_FOR_S", 0)
        job = run_job_inline(Job.objects.get())
    entry.refresh_from_db()
    assert entry.outcome == "unknown"

    proxy.release.set()
    Job.objects.filter(pk=job.pk).update(state="queued")
    run_job_inline(job)
    entry.refresh_from_db()
    assert (entry.outcome, entry.detail) == ("done", "The broker did not respond in time, but it made the change.")
    assert api.status(f"{base}/undo", "POST", {"entry": entry.pk}) == 200
    assert any_broker.api("GET", f"exchanges/{vhost}/orders")["type"] == "topic"


def start_killed_job(broker, vhost, operation, names, monkeypatch):
    """Confirm a bulk job, and kill its process right after the broker has done its second step."""
    monkeypatch.setattr(step_report, "AT_ONCE", 0)
    targets = [{"vhost": vhost, "name": name} for name in names]
    selection = Selection(OPERATIONS[operation], [Batch(broker, targets)], names, "Test")
    with pytest.raises(ConfirmationRequiredError) as asked:
        run_bulk_operation(get_command_line_actor(), selection, NO_CONSENT)
    [(_, job)] = run_bulk_operation(
        get_command_line_actor(),
        selection,
        Consent(issue_confirmation_token(get_command_line_actor(), asked.value.preview)),
    )
    connections.close_all()
    broker_connections.get_http_clients(broker).close()
    if (child := os.fork()) == 0:
        try:
            finish = steps.StepRunner._mark_audit_step_done
            steps.StepRunner._mark_audit_step_done = lambda runner, row: (
                os.kill(os.getpid(), signal.SIGKILL) if row.position == 1 else finish(runner, row)
            )
            run_job_inline(job)
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == signal.SIGKILL
    Job.objects.update(claimed_until_ms=0)
    return job


@pytest.mark.faults
@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
@pytest.mark.parametrize("operation", ["queue.purge", "queue.delete"])
def test_killed_job_can_be_fully_undone(any_broker, vhost, amqp, operation, monkeypatch):
    broker, names, channel = register_test_broker(any_broker), ["a", "b", "c"], amqp.channel()
    channel.confirm_delivery()
    for name in names:
        channel.queue_declare(name, durable=True)
        channel.basic_publish("", name, b"old")
    job = start_killed_job(broker, vhost, operation, names, monkeypatch)
    if operation == "queue.purge":
        for name in ("a", "b"):
            channel.basic_publish("", name, b"new")
        assert "Purged 2 of 3 queues. This deleted 2 messages. 1 has an unknown outcome." in run_job_inline(job).detail
        assert [channel.basic_get(name)[2] for name in names] == [b"new", b"new", None]
    else:
        assert run_job_inline(job).detail == "Deleted 3 queues. This deleted 3 messages."
        restoring = undo_audit_entry(get_command_line_actor(), broker, job.audit_id, NO_CONSENT)
        assert run_job_inline(restoring).detail == "Restored 3 queues. Their 3 messages were not restored."
        assert sorted(queue["name"] for queue in any_broker.api("GET", f"queues/{vhost}")) == names
