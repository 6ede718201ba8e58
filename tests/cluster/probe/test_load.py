"""Tests for load tests on a real broker: counts, stopping and cleanup."""

from contextlib import closing
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from brokers.cluster.probe.load import processes
from brokers.cluster.probe.load.runs import LoadTestRun
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters
from brokers.jobs.models import Job
from brokers.jobs.worker import Worker
from brokers.registry.connections import get_amqp_address, get_http_clients
from dashboard.accounts.models import AuditEntry, Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import append_snapshot, make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(300)]


def run_until(broker, vhost, is_enough, **settings):
    """Run a load test until `is_enough` accepts its total, and return the total and elapsed seconds."""
    row, total, load = (
        register_test_broker(broker),
        ClientCounters(),
        LoadTestSettings(vhost, rate=50, window=100, seconds=120, **settings),
    )
    with closing(
        processes.generate_load(get_http_clients(row).endpoint, get_amqp_address(row, vhost).url, load)
    ) as tallies:
        for seconds, tally in enumerate(tallies, 1):
            total.add(tally)
            if is_enough(total):
                return total, seconds
    raise AssertionError(total)


def assert_no_queue(broker, vhost):
    wait_until(lambda: not broker.api("GET", f"queues/{vhost}"), 30, "the queue to be deleted")


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_generated_messages_are_confirmed_and_delivered(broker, vhost, queue_type):
    total, seconds = run_until(
        broker,
        vhost,
        lambda total: total.confirms and total.deliveries.total() > 10,
        prefetch=10,
        queue_type=queue_type,
    )
    assert total.confirms.total() <= total.sent <= 50 * seconds + 1
    assert total.nacked == 0
    assert_no_queue(broker, vhost)


def test_full_queue_rejects_generated_messages(broker, vhost, monkeypatch):
    monkeypatch.setattr(processes, "MAX_LENGTH", 5)
    monkeypatch.setattr(processes, "_UNUSED_MS", 1)
    total, _ = run_until(broker, vhost, lambda total: total.nacked and total.confirms.total() >= 5, consumers=0)
    assert total.confirms.total() == 5


def test_command_accepts_perftest_flags_and_stores_the_run(any_broker, vhost):
    output, flags = StringIO(), "-x 1 -y 1 -u throughput-test-1 -a --id first -s 4000 -f persistent -r 20 -z 1"
    call_command("load", register_test_broker(any_broker).name, "--vhost", vhost, *flags.split(), stdout=output)
    run = LoadTestRun(Job.objects.get())
    assert run.settings == LoadTestSettings(
        vhost, rate=20, size=4000, seconds=1, persistent=True, auto_ack=True, label="first"
    )
    assert len(run.metrics_by_second) == 1
    assert " all    sent" in output.getvalue()
    assert AuditEntry.objects.get(action="load.run").outcome == "done"
    assert_no_queue(any_broker, vhost)


def test_command_reports_failure_without_a_traceback(any_broker, vhost, caplog):
    with pytest.raises(CommandError, match=f"{vhost}-missing"):
        call_command("load", register_test_broker(any_broker).name, "--vhost", f"{vhost}-missing")
    assert "Traceback" not in caplog.text


def test_load_test_records_broker_metrics_and_can_be_stopped(any_broker, vhost):
    row, api, worker = (
        register_test_broker(any_broker),
        make_api_client(make_user("root", Role.ADMINISTRATOR)),
        Worker(),
    )
    path = f"/brokers/{row.pk}/load-tests"
    path += f"/{api.call('POST', path, {'vhost': vhost, 'rate': 20, 'seconds': 200}).json()['id']}"
    worker.start_waiting_jobs()
    try:
        wait_until(lambda: api.get(path)["seconds"], 90, "the first second")
        append_snapshot(row, {}, whole={"ready": 7})
        wait_until(lambda: 7 in [sample["ready"] for sample in api.get(path)["broker_samples"]], 90, "the poll")
    finally:
        api.call("POST", f"{path}/stop")
        worker.join()
    assert api.get(path)["state"] == AuditEntry.objects.get(action="load.run").outcome == "cancelled"
    assert_no_queue(any_broker, vhost)


def test_alarm_ends_a_load_test(local_cluster):
    broker = local_cluster.start(1)
    row, output = register_test_broker(broker), StringIO()
    local_cluster.ctl("set_vm_memory_high_watermark", "0")
    call_command("load", row.name, "-r", "20", "-z", "60", stdout=output)
    run = LoadTestRun(Job.objects.get())
    assert run.blocked_reason == "low on memory"
    assert run.elapsed_s < 60
    assert "A broker alarm ended the test." in run.job.detail
    assert "low on memory" in output.getvalue()
    assert_no_queue(broker, "%2F")
