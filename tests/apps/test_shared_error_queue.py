"""Two Spring listeners fail on the same event with the same exception, and share an error queue."""

from collections import Counter

import pytest

from brokers.jobs.models import Job
from dashboard.accounts.models import Role
from dashboard.messages.queries.group_list import build_group_rows
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.messages.replays.test_selections import url
from tests.support.builders import make_user
from tests.support.messages.dead_letters import run_job_inline
from tests.support.messages.scans import scan_queue
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
ERROR_QUEUE = "error.order.created"
QUEUES = {"shop.Subscribers.index": "search", "shop.Subscribers.sync": "crm"}


def test_each_listener_gets_its_own_messages_once(watched_broker, shop, start_app, tmp_path):
    calls = tmp_path / "calls"
    client = client_of(make_user("maya", Role.ADMINISTRATOR))
    start_app("spring", "--spring.profiles.active=subscribers")
    wait_until(calls.read_text, 240, "the application starts")
    shop.wait(ERROR_QUEUE, 10)
    scan = scan_queue(watched_broker, shop.vhost, ERROR_QUEUE)
    rows = build_group_rows(scan)
    assert [row.scanned.count for row in rows] == [5, 5]

    (tmp_path / "FIXED").touch()
    calls.write_text("")
    wanted = Counter()
    for listener, queue in QUEUES.items():
        [key] = [row.key for row in rows if row.summary.listener == listener]
        scan.refresh_from_db()
        dialog = Dialog(client, f"{url(scan, 'replay')}&group={key}").submit(to="queue", to_queue=queue)
        assert f"5 messages will be sent to queue {queue}" in dialog.text
        assert dialog.submit(do="start").status == 302
        run_job_inline(Job.objects.latest("pk"))
        wanted.update(f"{queue} handled {order}" for order in range(5))
        wait_until(lambda: calls.read_text().count("\n") >= wanted.total(), 30, "the handler is called")
        assert Counter(calls.read_text().splitlines()) == wanted
    assert [shop.count(queue) for queue in (ERROR_QUEUE, *QUEUES.values())] == [0, 0, 0]
