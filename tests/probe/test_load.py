"""A load test on a real broker: what it counts, how it ends, and that nothing stays."""

from contextlib import closing
from io import StringIO

import pytest
from django.core.management import CommandError, call_command

from brokers.jobs.models import Job
from brokers.jobs.worker import Worker
from brokers.probe.load import processes
from brokers.probe.load.runs import LoadRun
from brokers.probe.load.settings import Load
from brokers.probe.load.tally import Tally
from brokers.registry.connections import amqp_address, http_clients
from dashboard.accounts.models import AuditEntry, Role
from tests.api.conftest import api_of
from tests.support.builders import append_snapshot, make_user
from tests.support.collected import wait_until
from tests.support.letters import watched

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(300)]


def run_until(broker, vhost, is_enough, **settings):
    """Return the total of a load test, and its seconds, once the total is enough."""
    row, total, load = watched(broker), Tally(), Load(vhost, rate=50, window=100, seconds=120, **settings)
    with closing(processes.run(http_clients(row).endpoint, amqp_address(row, vhost).url, load)) as tallies:
        for seconds, tally in enumerate(tallies, 1):
            total.add(tally)
            if is_enough(total):
                return total, seconds
    raise AssertionError(total)


def assert_no_queue(broker, vhost):
    wait_until(lambda: not broker.api("GET", f"queues/{vhost}"), 30, "the queue to be deleted")


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_it_confirms_and_delivers_within_the_rate(broker, vhost, queue_type):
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


def test_a_full_queue_rejects_and_does_not_expire_without_consumers(broker, vhost, monkeypatch):
    monkeypatch.setattr(processes, "MAX_LENGTH", 5)
    monkeypatch.setattr(processes, "_UNUSED_MS", 1)
    total, _ = run_until(broker, vhost, lambda total: total.nacked and total.confirms.total() >= 5, consumers=0)
    assert total.confirms.total() == 5


def test_the_command_takes_a_line_of_perf_test_and_keeps_the_run(any_broker, vhost):
    output, flags = StringIO(), "-x 1 -y 1 -u throughput-test-1 -a --id first -s 4000 -f persistent -r 20 -z 1"
    call_command("load", watched(any_broker).name, "--vhost", vhost, *flags.split(), stdout=output)
    run = LoadRun(Job.objects.get())
    assert run.load == Load(vhost, rate=20, size=4000, seconds=1, persistent=True, auto_ack=True, label="first")
    assert len(run.seconds) == 1
    assert " all    sent" in output.getvalue()
    assert AuditEntry.objects.get(action="load.run").outcome == "done"
    assert_no_queue(any_broker, vhost)


def test_the_command_says_why_it_failed_without_a_traceback(any_broker, vhost, caplog):
    with pytest.raises(CommandError, match=f"{vhost}-missing"):
        call_command("load", watched(any_broker).name, "--vhost", f"{vhost}-missing")
    assert "Traceback" not in caplog.text


def test_a_run_has_the_brokers_figures_and_can_be_stopped(any_broker, vhost):
    row, api, worker = watched(any_broker), api_of(make_user("root", Role.ADMINISTRATOR)), Worker()
    path = f"/brokers/{row.pk}/load-tests"
    path += f"/{api.call('POST', path, {'vhost': vhost, 'rate': 20, 'seconds': 200}).json()['id']}"
    worker.look()
    try:
        wait_until(lambda: api.get(path)["seconds"], 90, "the first second")
        append_snapshot(row, {}, whole={"ready": 7})
        wait_until(lambda: 7 in [sample["ready"] for sample in api.get(path)["broker_samples"]], 90, "the poll")
    finally:
        api.call("POST", f"{path}/stop")
        worker.join()
    assert api.get(path)["state"] == AuditEntry.objects.get(action="load.run").outcome == "cancelled"
    assert_no_queue(any_broker, vhost)
