"""Real applications fail, are fixed and get a replay. Their handlers count what arrives."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest
from django.test import Client

from brokers.jobs.models import LIVE, Job
from brokers.messages.replay.spec import Target
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries import find_retry_queues
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology
from dashboard.accounts.models import Role
from dashboard.messages.queries.group_list import build_group_rows
from tests.apps.catalog import APPS, App, expect_calls
from tests.brokers.polling.conftest import Poll, load_detail, read
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.messages.replays.test_selections import url
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, replay, run_job_inline
from tests.support.messages.outcomes import wait_for_headline
from tests.support.messages.scans import scan_queue
from tests.support.waiting import wait_until

__all__ = ["read"]
pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@dataclass
class RunningApp:
    app: App
    broker: Broker
    shop: Shop
    directory: Path
    client: Client

    def read_lines(self, file: str, *prefixes: str) -> list[str]:
        return [line for line in (self.directory / file).read_text().splitlines() if line.startswith(prefixes)]

    def wait_for_calls(self, *, failed_rounds: int, handled: int = 0) -> None:
        """Check how often each order has reached each subscriber."""
        wanted = expect_calls(failed_rounds * self.app.attempts, handled)

        def count_calls() -> Counter[str]:
            return Counter(self.read_lines("calls", "shipping", "billing"))

        wait_until(lambda: count_calls() >= wanted, 90, "the handlers are called", lambda: str(count_calls()))
        assert count_calls() == wanted

    def recover_first_step(self) -> None:
        """Let a pipeline's input fail and then succeed, so that the output inherits the headers of that failure."""
        failed = {f"checkout failed {cart}": self.app.attempts for cart in range(5)}
        wait_until(lambda: Counter(self.read_lines("calls", "checkout")) >= Counter(failed), 90, "every cart fails")
        (self.directory / "CHECKOUT_FIXED").touch()
        if not self.app.retries_upstream:
            self.shop.wait(self.app.upstream_queue, 5)
            target = Target("own_queue", keep_routing_key=True)
            replay(self.broker, self.shop.vhost, self.app.upstream_queue, target=target)

    def replay_from_dialog(self) -> Job:
        app = self.app
        self.shop.wait(app.dead_letter_queue, 5)
        # Warren rescans by itself after messages fail again.
        for job in Job.objects.filter(state__in=LIVE):
            run_job_inline(job)
        scan = scan_queue(self.broker, self.shop.vhost, app.dead_letter_queue)
        rows = build_group_rows(scan)
        assert {row.summary.title: row.scanned.count for row in rows} == app.groups
        if app.upstream_queue:
            assert {row.summary.source_queue for row in rows} <= {app.queue, ""}
        assert app.group_page_text in Dialog(self.client, rows[0].url).text
        dialog = Dialog(self.client, url(scan, "replay"))
        if app.is_ambiguous:
            dialog = dialog.submit(to="queue", to_queue=app.queue)
        assert f"5 messages will be sent to queue {app.queue}" in dialog.text
        assert dialog.submit(do="start").status == 302
        return run_job_inline(Job.objects.latest("pk"))

    def fix_and_replay(self) -> None:
        """Check that the fixed handler gets each message once, with its routing key, and that no other handler does."""
        app = self.app
        (self.directory / "FIXED").touch()
        (self.directory / "routes").write_text("")
        wait_for_headline(self.replay_from_dialog(), "5 sent, none failed again")
        self.wait_for_calls(failed_rounds=2, handled=1)
        assert [self.shop.count(queue) for queue in (app.dead_letter_queue, app.queue, app.other_queue)] == [0, 0, 0]
        if app.route:
            assert self.read_lines("routes", "") == [",".join(("shipping", *app.route))] * 5
        if app.upstream_queue:
            assert len(self.read_lines("calls", "checkout handled")) == 5


@pytest.fixture
def failed(name: str, watched_broker: Broker, shop: Shop, start_app: Callable[..., None], tmp_path: Path) -> RunningApp:
    """The application `name`, once its five orders are in the dead-letter queue."""
    app = APPS[name]
    running = RunningApp(app, watched_broker, shop, tmp_path, client_of(make_user("maya", Role.ADMINISTRATOR)))
    for command in app.commands:
        start_app(*command)
    # On a busy machine, Spring can take more than a minute to start.
    wait_until((tmp_path / "calls").read_text, 240, "the application starts")
    if app.upstream_queue:
        running.recover_first_step()
    running.wait_for_calls(failed_rounds=1)
    shop.wait(app.dead_letter_queue, 5)
    return running


@pytest.mark.parametrize("name", APPS)
def test_replay_reaches_only_the_failed_handler_with_all_its_retries(failed: RunningApp, vhost: str) -> None:
    app = failed.app
    assert tuple(find_retry_queues(app.queue, fetch_topology(failed.broker, vhost).queues)) == app.retry_queues
    if app.is_ambiguous:
        replay(failed.broker, vhost, app.dead_letter_queue, target=Target("own_queue", keep_routing_key=True))
        failed.wait_for_calls(failed_rounds=1)

    # A replay before the fix loses nothing.
    wait_for_headline(failed.replay_from_dialog(), "5 of 5 failed again")
    failed.wait_for_calls(failed_rounds=2)
    failed.fix_and_replay()


@pytest.mark.parametrize("name", ["spring-reject-fanout", "spring-republish", "stream", "watermill-topic"])
def test_replay_with_the_api_defaults_drops_no_repeated_failure(failed: RunningApp, vhost: str) -> None:
    replay(failed.broker, vhost, failed.app.dead_letter_queue, target=Target("own_queue"))
    failed.wait_for_calls(failed_rounds=2)
    failed.fix_and_replay()


def test_dramatiq_queues_are_recognized(
    watched_broker: Broker, vhost: str, start_app: Callable[..., None], tmp_path: Path, read: Poll
) -> None:
    start_app(*APPS["dramatiq"].commands[0])
    wait_until((tmp_path / "calls").read_text, 90, "the worker runs")
    read(watched_broker)
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "shipping.XQ").is_dead_letter_queue
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "shipping.DQ").delays_in_worker
