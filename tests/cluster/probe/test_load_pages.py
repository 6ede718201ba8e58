"""Tests for load test permissions, validation and result pages, without a broker."""

import csv
from collections import Counter
from dataclasses import asdict

import pytest
from django.core.management import CommandError, call_command

from brokers.cluster.probe.load import runs
from brokers.cluster.probe.load.job import summarize_load_test
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters, compute_histogram_buckets
from brokers.jobs.models import Job
from brokers.jobs.worker import Worker
from brokers.registry.models import Broker
from dashboard.accounts.models import AuditEntry, Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db
FORM = "vhost=mine&queue_type=classic&producers=2&consumers=1&rate=10&size=100&window=0&prefetch=0&seconds=5"


@pytest.fixture
def shop(client):
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    return make_broker("shop")


def make_finished_run(broker, **settings):
    job = runs.enqueue_load_test(broker, LoadTestSettings("mine", **settings), "root")
    figures = asdict(
        ClientCounters(sent=2, deliveries=Counter(compute_histogram_buckets([3_000_000] * 2))).compute_metrics(
            1, with_confirms=False
        )
    )
    job.state, job.counts = "done", {"elapsed_s": 1, "total": figures, "blocked": "<low on memory>"}
    job.progress = {"seconds": [figures], "broker": [{"second": 0.4, "ready": 7}]}
    job.save()
    return job.pk


def test_load_testing_a_production_broker_requires_confirmation(client, shop):
    Broker.objects.update(production=True)
    path, api = f"/brokers/{shop.pk}/probe/load/new?{FORM}", make_api_client(make_user("bot", Role.ADMINISTRATOR))
    assert "at a total of 20/s for 5 s" in client.get(path).text
    assert client.post(path, {"typed": "shoe"}).status_code == 409
    assert api.status(f"/brokers/{shop.pk}/load-tests", "POST", {"rate": 1}) == 409
    with pytest.raises(CommandError, match="--production"):
        call_command("load", "shop")
    assert AuditEntry.objects.filter(action="load.run", outcome="refused").count() == 3
    assert not Job.objects.exists()
    assert "Waiting for a worker" in client.post(path, {"typed": "shop"}, follow=True).text


def test_load_tests_are_numbered_per_broker(client, shop):
    make_finished_run(make_broker("other"))
    first, second = make_finished_run(shop), make_finished_run(shop, label="tuned")
    assert "Load test 1" in client.get(f"/brokers/{shop.pk}/probe/load/{first}").text
    Job.objects.filter(pk=first).delete()
    assert "Load test 2: tuned" in client.get(f"/brokers/{shop.pk}/probe/load/{second}").text


def test_the_summary_accounts_for_every_message():
    tally = ClientCounters(sent=1000, nacked=3, deliveries=Counter({1: 985}))
    assert summarize_load_test(tally, LoadTestSettings(window=10)) == (
        "Sent 1,000 messages and received 985. The broker rejected 3. 12 were still in flight when the test ended."
    )
    assert "rejected by the full queue" in summarize_load_test(
        ClientCounters(sent=2_000_000), LoadTestSettings(consumers=0)
    )


def test_settings_outside_their_limits_are_rejected(client, shop):
    for wrong in ("seconds=601", "size=7", "rate=nan", "producers=0", "queue_type=stream", "vhost=", "label=%00"):
        assert client.post(f"/brokers/{shop.pk}/probe/load/new?{FORM}&{wrong}").status_code == 400, wrong
    with pytest.raises(CommandError, match="1 to 600"):
        call_command("load", "shop", "-z", "601")
    assert not Job.objects.exists()


def test_only_one_load_test_runs_at_a_time(client, shop):
    path = f"/brokers/{shop.pk}/probe/load/new?{FORM}"
    assert [client.post(path).status_code for _ in range(2)] == [302, 409]
    Job.objects.update(state="running")
    assert client.post(path).status_code == 302
    assert [job.state for job in runs.list_load_test_jobs(shop)] == ["queued", "failed"]


@pytest.mark.django_db(transaction=True)
def test_interrupted_load_test_is_not_restarted(shop):
    for change, detail in (({"state": "running"}, "not resumed"), ({"created_ms": 1}, "nothing was sent")):
        jobs, worker = Job.objects.filter(pk=runs.enqueue_load_test(shop, LoadTestSettings(), "root").pk), Worker()
        jobs.update(**change)
        worker.start_waiting_jobs()
        worker.join()
        assert detail in jobs.get(state="failed").detail


def test_load_tests_require_broker_wide_permissions(client, shop):
    run, page, api = make_finished_run(shop), f"/brokers/{shop.pk}/probe/load", f"/api/v1/brokers/{shop.pk}/load-tests"
    for grant, status in (((Role.OPERATOR, shop), 200), ((Role.ADMINISTRATOR, shop, "mine"), 403)):
        client.force_login(make_user(None, grant))
        for path in (page, f"{page}/{run}", f"{page}/{run}?format=csv", api, f"{api}/{run}"):
            assert client.get(path).status_code == status, path
        for path in (f"{page}/new?{FORM}", f"{page}/{run}", api, f"{api}/{run}/stop"):
            assert client.post(path, {"vhost": "mine"}, "application/json").status_code == 403, path


def test_load_tests_can_be_compared_and_exported(client, shop):
    first, second, page = (
        make_finished_run(shop),
        make_finished_run(shop, queue_type="quorum"),
        f"/brokers/{shop.pk}/probe/load",
    )
    assert "&lt;low on memory&gt;" in client.get(f"{page}/{first}").text
    assert "<b>quorum</b>" in client.get(f"{page}/compare?run={first}&run={second}").text
    assert client.get(f"{page}/compare?run={first}&run={make_finished_run(make_broker('other'))}").status_code == 404
    (row,) = csv.DictReader(client.get(f"{page}/{first}?format=csv").text.splitlines())
    assert (row["received"], row["confirmed"], row["broker_ready"], row["broker_unacked"]) == ("2", "", "7", "")
