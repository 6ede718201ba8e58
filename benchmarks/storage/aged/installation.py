"""One installation, in its own process. The parent process calls these methods and sets the time."""

import datetime as dt
import gc
import json
import time
import tracemalloc
from pathlib import Path

import psutil
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction
from django.db.models import Max
from django.test import Client
from django.utils import timezone
from django.utils.module_loading import import_string

import brokers.core.clock
from benchmarks.storage.aged import pages, query_work
from benchmarks.storage.aged.queues import insert_queues
from benchmarks.storage.aged.records import insert_records, insert_stored_messages
from benchmarks.storage.aged.rows import Past
from brokers.access.models import Plan, Trial
from brokers.access.reviews.lifecycle import NewReview, start_review
from brokers.alerts.models import Channel, Rule
from brokers.jobs.periodic.runner import find_idle_tasks
from brokers.messages.followed.models import AutoScanRule
from brokers.metrics.series.models import Snapshot
from brokers.polling import tasks
from brokers.polling.claims import PollType, claim_poll
from brokers.polling.models import PollState
from brokers.registry.credentials import get_fernet
from brokers.registry.models import Broker
from brokers.teams.models import Team
from dashboard.accounts.models import User
from dashboard.accounts.rights import Role
from dashboard.celery import app
from dashboard.schedule import POLL, TASKS
from tests.support.builders import make_broker, make_user
from tests.support.clock import Clock

# The end of a history window at every resolution.
_END_MS = 1_762_560_000_000


class Installation:
    def __init__(self) -> None:
        self._clock = brokers.core.clock.source = Clock()
        self._clock.freeze(_END_MS)
        timezone.now = brokers.core.clock.now
        self._clients: dict[str, Client] = {}
        # Dispatched tasks stay in this installation's data folder.
        app.set_default()
        Path(settings.STATIC_ROOT).mkdir(exist_ok=True)
        settings.STORAGES["staticfiles"] = {"BACKEND": "django.contrib.staticfiles.storage.StaticFilesStorage"}

    def build(self, days: int, queues: int, records: int) -> None:
        """Migrate the database, and fill it unless an earlier run did."""
        call_command("migrate", verbosity=0)
        if Broker.objects.exists():
            return
        with transaction.atomic():
            for name in ("busy", "quiet"):
                make_broker(name, username="warren")
            Broker.objects.update(created_at=brokers.core.clock.now() - dt.timedelta(days=days))
            make_user("admin", Role.ADMINISTRATOR)
            make_user("tenant", (Role.OPERATOR, Broker.objects.get(pk=1), "/"))
            Channel.objects.create(name="hook", kind="webhook", fallback=True, problems=True, changed_ms=0)
            Rule.objects.create(name="Depth", kind="queue", measure="ready", above=200, notify=["hook"], changed_ms=0)
            AutoScanRule.objects.create(broker_id=1, vhost="*")
            Team.objects.create(name="Shop", changed_ms=0)
            insert_queues(Past(days, _END_MS, queues))
            insert_records(Past(days, _END_MS, records))
        insert_stored_messages(_END_MS)
        if connection.vendor == "postgresql":
            # Autovacuum does this on a real server. Nothing analyzes a SQLite database.
            connection.cursor().execute("VACUUM ANALYZE")

    def connect(self, broker_urls: list[str], amqp_url: str, webhook_url: str) -> int:
        """Point the installation at this run's servers, and return the time of its last poll."""
        for pk, url in enumerate(broker_urls, 1):
            Broker.objects.filter(pk=pk).update(
                management_url=url, prometheus_urls=f"{url}/metrics", amqp_urls=amqp_url
            )
        PollState.objects.update(capabilities_ms=0)
        Channel.objects.update(sealed=get_fernet().encrypt(json.dumps({"url": webhook_url}).encode()))
        for user in User.objects.all():
            self._clients[user.username] = Client(HTTP_HOST="localhost", raise_request_exception=False)
            self._clients[user.username].force_login(user, "django.contrib.auth.backends.ModelBackend")
        if connection.vendor == "postgresql":
            # Keeps all work in the one server process that is measured.
            connection.cursor().execute("SET max_parallel_workers_per_gather = 0")
        last_ms = Snapshot.objects.aggregate(last=Max("at_ms"))["last"] or _END_MS
        self._clock.freeze(last_ms)
        return last_ms

    def advance_to(self, now_ms: int) -> None:
        """Set the time, and make the next poll read every metric, however long the last one took."""
        self._clock.advance((now_ms - self._clock.now_ms) / 1000)
        PollState.objects.update(next_due_ms=0, claimed_until_ms=0, definitions_claimed_until_ms=0, pace=b"")

    def poll(self, broker_id: int) -> None:
        """Poll a broker and evaluate the alert rules."""
        claim = claim_poll(broker_id, self._clock.now_ms)
        outcome = import_string(POLL.run)(broker_id, claim.token)
        assert outcome == "stored", (outcome, PollState.objects.get(pk=broker_id).error_detail)

    def read_definitions(self, broker_id: int) -> None:
        PollState.objects.filter(pk=broker_id).update(definitions_due_ms=0)
        claim = claim_poll(broker_id, self._clock.now_ms, PollType.DEFINITIONS)
        outcome = tasks.definitions(broker_id, claim.token)
        assert outcome == "stored", (outcome, PollState.objects.get(pk=broker_id).definitions_error)

    def list_tasks(self) -> list[str]:
        """Return the scheduled tasks. The other two are `poll` and `read_definitions`."""
        return [task.name for task in TASKS if task.interval_s]

    def run_task(self, name: str) -> None:
        """Run a task's due check, and then the task even if it isn't due."""
        task = next(task for task in TASKS if task.name == name)
        find_idle_tasks([task], self._clock.now_ms)
        if task.is_due:
            import_string(task.is_due)(self._clock.now_ms)
        if task.brokers:
            list(import_string(task.brokers)(self._clock.now_ms))
        import_string(task.run)(*([1] if task.brokers else []))

    def start_review_and_trial(self) -> None:
        """Give their pages something to show."""
        if not Trial.objects.exists():
            start_review(
                Broker.objects.get(pk=1), NewReview(name="Yearly", vhost="/", lead="admin", due=None, days=35), "admin"
            )
            plan = Plan.objects.latest("pk")
            Plan.objects.filter(pk=plan.pk).update(state="planned", applied_ms=None, ended_ms=None)
            plan.steps.update(user="app.1", outcome="", at_ms=None)
            Trial.objects.create(plan=plan, started_ms=plan.made_ms, rabbitmq="4.3.6", erlang="27.0")

    def list_pages(self, records: int) -> list[str]:
        return pages.list_paths(records, _END_MS)

    def request(self, path: str, username: str = "admin") -> int:
        response = self._clients[username].get(path)
        return response.status_code

    def load_page(self, path: str) -> None:
        status = self.request(path)
        assert status == 200, (path, status)

    def measure_cpu_ms(self, method: str, *arguments: object) -> float:
        """Return the CPU time of this process and of its PostgreSQL server process."""
        before_ns = time.process_time_ns() + _read_server_cpu_ns()
        getattr(self, method)(*arguments)
        return (time.process_time_ns() + _read_server_cpu_ns() - before_ns) / 1e6

    def measure_allocated_mb(self, method: str, *arguments: object) -> float:
        """Return the peak of the memory that Python and NumPy allocate during a call."""
        gc.collect()
        tracemalloc.start()
        getattr(self, method)(*arguments)
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        return peak / 1e6

    def measure_private_mb(self) -> float:
        """Return the resident memory of both processes, without mapped files and PostgreSQL's shared buffers."""
        usage = [psutil.Process(pid).memory_info() for pid in (None, *_list_server_pids())]
        return sum(one.rss - one.shared for one in usage) / 1e6

    def measure_queries(self, method: str, *arguments: object) -> tuple[object, dict[str, tuple[int, str]]]:
        """Return a call's result, and the rows read and the costliest query plan for each function that queried."""
        with query_work.capture_queries() as queries:
            result = getattr(self, method)(*arguments)
        return result, query_work.measure_by_caller(queries)


def _list_server_pids() -> list[int]:
    return [connection.connection.info.backend_pid] if connection.vendor == "postgresql" else []


def _read_server_cpu_ns() -> int:
    return sum(int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) for pid in _list_server_pids())
