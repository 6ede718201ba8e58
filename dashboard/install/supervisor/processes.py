"""The commands and environment of Warren's processes, and Warren's local URL."""

import shutil
import sys
from dataclasses import replace

from django.conf import settings

from brokers.jobs import QUEUE
from dashboard.core.config.audit_destination import STDOUT, Destination
from dashboard.install.supervisor.plan import Child
from dashboard.install.supervisor.portability import can_fork_without_exec

_WORKER_THREADS = 16
# More than the tasks of the jobs queue can use together, so a notification never waits. Threads start on demand.
_JOBS_THREADS = 49
_HUNG_AFTER_S = 60.0
# Short-lived threads read large responses. With one glibc arena per thread, freed memory is not reused by other
# threads. Blocks above the threshold return to the system immediately; allocating 5 MB again was measured at 2 ms.
_MEMORY = {"MALLOC_ARENA_MAX": "2", "MALLOC_MMAP_THRESHOLD_": str(8 * 2**20)}
# The environment of Warren's own processes, and of the supervisor, which forks them.
ENVIRONMENT = {
    **_MEMORY,
    "DJANGO_SETTINGS_MODULE": "dashboard.settings",
    "C_FORCE_ROOT": "1",
    # Django's checks are for developers, and would make each of Celery's processes import all pages.
    "CELERY_SKIP_CHECKS": "1",
    # NumPy would start a thread for each core, for linear algebra that Warren doesn't use.
    "OPENBLAS_NUM_THREADS": "1",
}


def delete_stale_tasks() -> None:
    """Delete the Celery messages that an earlier run left in the data folder, because they are outdated."""
    if settings.WARREN_REDIS:
        return
    for folder in ("queue", "control"):
        shutil.rmtree(settings.CELERY_DIR / folder, ignore_errors=True)
        (settings.CELERY_DIR / folder).mkdir(parents=True, exist_ok=True)


def list_processes() -> list[Child]:
    """Return Warren's four processes: `web`, `worker`, `jobs` and `beat`."""
    python = sys.executable
    celery = [python, "-m", "celery", "--quiet", "--app", "dashboard"]
    web = [
        *(python, "-m", "uvicorn", "dashboard.asgi:application"),
        *("--host", settings.WARREN_HOST, "--port", str(settings.WARREN_PORT)),
        # httptools drops the body of a request with `Upgrade: h2c`, which Java's HttpClient and `curl --http2` send.
        # By default, h11 allows only 16 kB of headers, and a sign-in proxy's cookies and groups can exceed that.
        *("--http", "h11", "--h11-max-incomplete-event-size", "131072"),
        *("--ws", "websockets-sansio", "--lifespan", "auto", "--timeout-graceful-shutdown", "3"),
        # WARREN_PROXIES, not uvicorn, decides whether to trust X-Forwarded-For.
        *("--log-level", "warning", "--no-access-log", "--no-server-header", "--no-proxy-headers"),
    ]
    alone = ("--without-gossip", "--without-mingle", "--without-heartbeat", "--loglevel", "WARNING")
    worker = [*celery, "worker", "--pool", "threads", "--concurrency", str(_WORKER_THREADS), *alone]
    # The pool runs the periodic tasks. Each job runs in its own thread (see brokers.jobs.worker).
    jobs = [*celery, "worker", "--queues", QUEUE, "--pool", "threads", "--concurrency", str(_JOBS_THREADS), *alone]
    beat = [
        *(*celery, "beat", "--loglevel", "WARNING", "--pidfile", ""),
        # The schedule is kept in memory, because the periodic tasks need no state across restarts.
        *("--scheduler", "dashboard.beat:Scheduler"),
    ]
    prints_audit_log = Destination(STDOUT) == settings.WARREN_AUDIT_FORWARD
    return [
        Child("web", web, ENVIRONMENT),
        Child("worker", worker, ENVIRONMENT, patience_s=3.0, raw_stdout=prints_audit_log),
        # On shutdown, jobs stop between two steps and release what they hold.
        Child("jobs", jobs, ENVIRONMENT),
        Child(
            "beat",
            beat,
            {**ENVIRONMENT, "CELERY_LOADER": "dashboard.install.supervisor.beat_loader:Loader"},
            patience_s=2.0,
        ),
    ]


def list_processes_with_embedded_beat(wait_for_file: str) -> list[Child]:
    """Return the processes of `warren up`. The worker and jobs don't start until `wait_for_file` exists."""
    web, worker, jobs, _beat = list_processes()
    worker = replace(
        worker, argv=[*worker.argv, "--include", "dashboard.install.supervisor.embedded_beat"], after_file=wait_for_file
    )
    jobs = replace(jobs, after_file=wait_for_file)
    return [replace(child, forked=can_fork_without_exec(), hung_after_s=_HUNG_AFTER_S) for child in (web, worker, jobs)]


def get_local_url() -> str:
    """Return the URL for opening Warren in a browser on this machine."""
    # A server bound to `::` doesn't accept connections to 127.0.0.1.
    everywhere = {"0.0.0.0": "127.0.0.1", "": "127.0.0.1", "::": "::1"}  # noqa: S104 - compared, not bound
    host = everywhere.get(settings.WARREN_HOST, settings.WARREN_HOST)
    return f"http://{f'[{host}]' if ':' in host else host}:{settings.WARREN_PORT}{settings.WARREN_BASE_PATH}"
