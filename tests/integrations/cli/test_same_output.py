"""Each command prints the same on Warren's machine and against a server."""

import json
import re
import threading

import pytest

from brokers.findings.models import Occurrence
from brokers.messages.jobs.archive.archiving import archive_messages
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import AuditEntry
from dashboard.integrations.cli.arguments import PARSERS
from tests.messages.pages.conftest import build_failed_properties
from tests.messages.replays.conftest import shop, watched_broker, worker
from tests.problems.support import get_problem_statuses, queue_without_consumers, store_poll
from tests.support.builders import snapshot_queue
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until

__all__ = ["shop", "watched_broker", "worker"]
pytestmark = pytest.mark.gate
FILES = {
    "rules": b"- name: Backlog\n  measure: ready\n  above: 1\n",
    "teams": b"- name: Payments\n",
    "dashboards": b"- name: Wall\n  panels:\n  - series: [{metric: ready, top: 5}]\n",
}


def hide_digits(result):
    """Hide the IDs, times and measurements, which differ between two runs."""
    return tuple(re.sub(r" *[\d.,]+", "0", part) if isinstance(part, str) else part for part in result)


def run_twice(terminal, *arguments):
    local = terminal.run_locally(*arguments)
    assert hide_digits(terminal.run_remotely(*arguments)) == hide_digits(local)
    return local


def test_every_command_is_compared(request):
    text = request.path.read_text()
    assert [name for name in PARSERS if f'"{name}"' not in text] == []


def test_reports(terminal, watched_broker, vhost, shop):
    store_poll(queue_without_consumers(vhost, "work"), broker=watched_broker)
    shop.dead_letter([b'{"order": 991234}'])
    archive_messages(watched_broker, vhost, "dead", 1, "sam")
    for arguments, expected in (
        (["brokers"], "shop"),
        (["queues", "shop"], "work"),
        (["queue", "shop", vhost, "work"], "Ready         5\n"),
        (["problems"], "No consumers"),
        (["search", "991234"], "archived by sam"),
        (["route", "shop", vhost, "orders", "order.paid"], "work  via orders"),
        (["route", "shop", vhost, "orders", "oder"], "not routed to work from orders ("),
    ):
        assert expected in terminal.run_both(*arguments)[1], arguments
        assert json.loads(run_twice(terminal, *arguments, "--json")[1])
    assert terminal.run_both("access", "may", "nobody", vhost, "connect", "--broker", "shop")[0] == 1
    status, _, error = terminal.run_both("queue", "shop", vhost, "wirk")
    assert (status, "wirk" in error or "not found" in error) == (1, True), error
    assert terminal.run_both("queues", "shap") == (1, "", "There is no broker named shap. Available brokers: shop.\n")


def test_reports_on_a_whole_broker(terminal, own_broker):
    """On the shared broker, other tests would add and remove queues between the two runs."""
    broker = own_broker.start()
    broker.api("PUT", "queues/%2F/work", {"durable": True})
    store_poll(queue_without_consumers("/", "work"), broker=register_test_broker(broker, "shop"))
    wait_until(lambda: "work (vhost /" in terminal.run_locally("restart_check", "shop")[1], 30, "the queue is listed")
    for name in ("readiness", "restart_check"):
        status, output, error = terminal.run_both(name, "shop")
        assert (status in {0, 1}, bool(output)) == (True, True), error


def test_files(terminal):
    for name, file in FILES.items():
        assert terminal.run_both(name, "apply", "-", "--dry-run", stdin=file)[1].startswith("+ ")
        assert terminal.run_locally(name, "apply", "-", stdin=file)[0] == 0
        exported = terminal.run_both(name, "export")[1].encode()
        assert terminal.run_both(name, "apply", "-", "--prune", stdin=exported)[1].startswith("No changes.\n")
        status, _, error = terminal.run_both(name, "apply", "-", stdin=b"- nmae: a\n")
        assert (status, error.endswith("Nothing was changed.\n")) == (1, True)
    assert terminal.run_both("rules", "backtest", "-", stdin=FILES["rules"])[0] == 0


def test_definitions(terminal, watched_broker, any_broker, vhost, shop):
    scope = ("shop", "-", "--vhost", vhost)
    document = json.loads(terminal.run_both("definitions", "export", *scope)[1])
    document["exchanges"] += [{"name": f"new-{number}", "type": "direct"} for number in range(300)]
    file = json.dumps(document).encode()
    assert terminal.run_both("definitions", "diff", *scope, stdin=file)[0] == 1
    assert terminal.run_both("definitions", "import", *scope, "--dry-run", stdin=file)[0] == 0
    assert terminal.run_both("definitions", "import", *scope, "--delete-extra", "--typo", stdin=file)[0] == 2
    # A server would leave so large an import to a worker, and none is running.
    assert terminal.run_locally("definitions", "import", *scope, stdin=file)[0] == 0
    assert any_broker.api("GET", f"exchanges/{vhost}/new-299")["type"] == "direct"


def test_a_problem_is_acknowledged_and_silenced_by_the_key_in_its_row(terminal):
    store_poll(queue_without_consumers("a", "orders"), queue_without_consumers("a", "mail"))
    rows = {row.split()[4]: row.split()[-1] for row in terminal.run_both("problems")[1].splitlines()[1:]}
    assert rows["orders"] in terminal.run_both("queue", "shop", "a", "orders")[1]
    for arguments, status in (
        (["acknowledge", "--comment", "On it"], "acknowledged"),
        (["silence", "--duration", "2h", "--reason", "Deploying"], "silenced"),
    ):
        local = terminal.run_locally(*arguments, "shop", rows["orders"])
        assert sorted(get_problem_statuses().values()).count(status) == 1, local
        assert hide_digits(terminal.run_remotely(*arguments, "shop", rows["mail"])) == hide_digits(local)
        assert set(get_problem_statuses().values()) == {status}
        assert "Problem not found" in terminal.run_both(*arguments, "shop", "typo")[2]
    assert list(AuditEntry.objects.order_by("id").values_list("via", flat=True)) == ["command", "api"] * 2


def test_a_system_problem_is_acknowledged_by_the_key_in_its_row(terminal):
    Occurrence.objects.create(kind="disk", severity="warning", title="Disk", started_ms=1, since_ms=1, source="system")
    key = terminal.run_both("problems", "--own")[1].split()[-1]
    assert "Enter a broker" in terminal.run_both("acknowledge", key)[2]
    assert terminal.run_both("acknowledge", "--own", key) == (0, "Acknowledged: Disk\n", "")
    assert terminal.run_both("problems", "--own")[1].splitlines()[1].split()[1] == "acknowledged"


def test_a_deploy_is_marked(terminal):
    store_poll(queue_without_consumers("a", "orders"))
    assert run_twice(terminal, "mark_deploy", "billing 2.4", "--broker", "shop", "--vhost", "a")[0] == 0
    notes = json.loads(terminal.run_both("api", "annotations")[1])["items"]
    assert [(note["kind"], note["text"], note["vhost"]) for note in notes] == [("deploy", "billing 2.4", "a")] * 2
    assert terminal.run_both("mark_deploy", "billing", "--vhost", "a")[0] == 1


@pytest.mark.slow
def test_a_failure_group_is_replayed_by_the_key_in_its_row(terminal, watched_broker, vhost, shop, worker):
    place = ("shop", vhost, "dead")
    shop.dead_letter([b"0", b"1", b"2"], build_failed_properties)
    detail = QueueDetail(type="classic", dead_letters_of=("work",), dead_letter_sources=1)
    store_poll(snapshot_queue(vhost, "dead", detail=detail, ready=3, consumers=0), broker=watched_broker)
    terminal.run_locally("messages", "peek", *place)  # marks the messages as redelivered
    assert len(terminal.run_both("messages", "peek", *place)[1].splitlines()) == 3
    hint = terminal.run_locally("queue", *place)[2].partition(" api ")[2].splitlines()[0]
    assert terminal.run_locally("api", *hint.split())[0] == 0
    wait_until(lambda: "GROUP" in terminal.run_locally("queue", *place)[1], 60, "the scan has groups")
    large, small = (row.split()[0] for row in terminal.run_both("queue", *place)[1].splitlines()[-2:])

    for run in (terminal.run_locally, terminal.run_remotely):
        assert json.loads(run("replay", *place, "--group", small, "--dry-run")[1])["chosen"] == 1
        for options in ([], ["--dry-run"]):
            status, _, error = run("replay", *place, "--group", "typo", *options)
            assert (status, "No message is in that failure group" in error) == (1, True)
    local = terminal.run_locally("replay", *place, "--group", small)
    assert (local[0], shop.bodies("work")) == (0, [b"2"])
    remote = terminal.run_remotely("replay", *place, "--group", large)
    assert (remote[0], shop.bodies("work")) == (0, [b"0", b"1"])
    assert json.loads(local[1]) | {"sent": 2, "left": 0} == json.loads(remote[1])


@pytest.mark.slow
def test_tail(terminal, watched_broker, any_broker, vhost, shop):
    shop.channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    over = threading.Event()

    def publish():
        while not over.wait(0.2):
            shop.channel.basic_publish("", "log", b"line")

    publisher = threading.Thread(target=publish)
    publisher.start()
    try:
        local, remote = (
            run("messages", "tail", "shop", vhost, "log", "--count", 1)
            for run in (terminal.run_locally, terminal.run_remotely)
        )
    finally:
        over.set()
        publisher.join()
    assert (local[0], json.loads(local[1])["body"]) == (0, "line")
    assert hide_digits(local) == hide_digits(remote)


@pytest.mark.slow
def test_load(terminal, watched_broker, vhost, request):
    arguments = ("load", "shop", "--vhost", vhost, "-r", 20, "-z", 1)
    local = terminal.run_locally(*arguments)
    request.getfixturevalue("worker")
    remote = terminal.run_remotely(*arguments)
    # The lines after the total are warnings, which depend on the machine's load.
    assert hide_digits(local)[1].splitlines()[:3] == hide_digits(remote)[1].splitlines()[:3]
    assert (local[0], remote[0], " all    sent" in local[1]) == (0, 0, True)
