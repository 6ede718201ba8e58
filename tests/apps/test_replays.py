"""Real applications fail, are fixed and get a replay. Their handlers count what arrives."""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from django.test import Client

from brokers.jobs.models import LIVE, Job
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.ledger.spec import Target
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries import find_retry_queues
from brokers.registry.models import Broker
from brokers.topology.reading import fetch_topology
from dashboard.accounts.models import Role
from dashboard.messages.queries.group_list import build_group_rows
from tests.apps.catalog import APPS, App, expect_calls
from tests.apps.deliveries import ABSENT, Delivery, fetch_preview, find_differences, is_previewed, read_deliveries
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


def check_preview(preview: dict[str, Any], earlier: list[Delivery], previous: Delivery, replayed: Delivery) -> None:
    """Each difference from the first delivery must be in this preview, unless the previous replay caused it."""
    for key, (old, new) in find_differences(earlier[0], replayed).items():
        if new == previous.get(key, ABSENT) or is_previewed(preview, key, old, new):
            continue
        if key[0] in {"exchange", "routing_key"} and new == earlier[-1][key]:
            # The application's retries replaced the route, so the preview can show only the new one.
            assert {way[key[0]] for way in preview["go"]} == {new}
        elif key == ("property", "amqp_retryCount"):
            # Spring computes this value from x-death.
            assert is_previewed(preview, ("header", "x-death"), old, ABSENT)
        else:
            pytest.fail(f"The preview lacks {key}: {old!r} became {new!r}.")


@dataclass
class RunningApp:
    app: App
    broker: Broker
    shop: Shop
    directory: Path
    client: Client
    # Each order's first delivery from the last replay.
    replayed: dict[int, Delivery] = field(default_factory=dict)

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

    def read_deliveries(self) -> list[list[Delivery]]:
        return [read_deliveries(self.directory, "shipping", order) for order in range(5)]

    def compare_deliveries(self, before: list[list[Delivery]], preview: dict[str, Any]) -> None:
        for order, (earlier, now) in enumerate(zip(before, self.read_deliveries(), strict=True)):
            replayed = now[len(earlier)]
            check_preview(preview, earlier, self.replayed.get(order, earlier[0]), replayed)
            self.replayed[order] = replayed

    def replay_and_compare(self, headline: str, *, handled: int = 0) -> None:
        before = self.read_deliveries()
        job, preview = self.replay_from_dialog()
        wait_for_headline(job, headline)
        self.wait_for_calls(failed_rounds=2, handled=handled)
        self.compare_deliveries(before, preview)
        if self.app.route:
            assert {(one["exchange", ""], one["routing_key", ""]) for one in self.replayed.values()} == {self.app.route}

    def replay_from_dialog(self) -> tuple[Job, dict[str, Any]]:
        """Return the finished job and its preview."""
        app = self.app
        self.shop.wait(app.dead_letter_queue, 5)
        # Warren rescans by itself after messages fail again.
        for job in Job.objects.filter(state__in=LIVE):
            run_job_inline(job)
        scan = scan_queue(self.broker, self.shop.vhost, app.dead_letter_queue)
        rows = build_group_rows(scan)
        assert {row.summary.title: row.scanned.count for row in rows} == app.groups
        [source] = {row.summary.source_queue for row in rows}
        # An earlier replay's own route can settle an ambiguous source.
        assert source == app.queue or (app.is_ambiguous and not source)
        assert select_messages(scan, Selection(query=f"source_queue:{app.queue}")).count == (5 if source else 0)
        assert app.group_page_text in Dialog(self.client, rows[0].url).text
        preview = fetch_preview(self.client, scan, app.queue if app.is_ambiguous else "")
        dialog = Dialog(self.client, url(scan, "replay"))
        if app.is_ambiguous:
            dialog = dialog.submit(to="queue", to_queue=app.queue)
        assert f"5 messages will be sent to queue {app.queue}" in dialog.text
        assert dialog.submit(do="start").status == 302
        return run_job_inline(Job.objects.latest("pk")), preview

    def fix_and_replay(self) -> None:
        """Check that the fixed handler gets each message once, with its routing key, and that no other handler does."""
        app = self.app
        (self.directory / "FIXED").touch()
        self.replay_and_compare("5 sent, none failed again", handled=1)
        assert [self.shop.count(queue) for queue in (app.dead_letter_queue, app.queue, app.other_queue)] == [0, 0, 0]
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
    failed.replay_and_compare("5 of 5 failed again")
    failed.fix_and_replay()


@pytest.mark.parametrize("name", ["spring-reject-fanout", "spring-republish", "stream", "watermill-topic"])
def test_replay_with_the_api_defaults_drops_no_repeated_failure(failed: RunningApp, vhost: str) -> None:
    queue, before = failed.app.dead_letter_queue, failed.read_deliveries()
    preview = fetch_preview(failed.client, scan_queue(failed.broker, vhost, queue), keep_routing_key=False)
    replay(failed.broker, vhost, queue, target=Target("own_queue"))
    failed.wait_for_calls(failed_rounds=2)
    failed.compare_deliveries(before, preview)
    failed.fix_and_replay()


def test_dramatiq_queues_are_recognized(
    watched_broker: Broker, vhost: str, start_app: Callable[..., None], tmp_path: Path, read: Poll
) -> None:
    start_app(*APPS["dramatiq"].commands[0])
    wait_until((tmp_path / "calls").read_text, 90, "the worker runs")
    read(watched_broker)
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "shipping.XQ").is_dead_letter_queue
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "shipping.DQ").delays_in_worker
