"""Warren's own processes, and where the dashboard answers."""

from __future__ import annotations

import shutil
import sys

from django.conf import settings

from brokers.jobs import QUEUE
from dashboard.supervisor.plan import Child

_WORKER_THREADS = 16
# Long answers are read in threads that come and go: with an arena of glibc's for each, what one let go serves no other.
# And what is longer than this goes back to the system at once: to give it anew costs 2 ms for 5 MB [measured].
_MEMORY = {"MALLOC_ARENA_MAX": "2", "MALLOC_MMAP_THRESHOLD_": str(8 * 2**20)}


def drop_old_messages() -> None:
    """Delete what an earlier run left between beat and worker: those ticks are long past."""
    if settings.WARREN_REDIS_URL:
        return
    for folder in ("queue", "control"):
        shutil.rmtree(settings.CELERY_DIR / folder, ignore_errors=True)
        (settings.CELERY_DIR / folder).mkdir(parents=True, exist_ok=True)


def processes() -> list[Child]:
    """Return Warren's own four: web, worker, jobs, beat."""
    python = sys.executable
    celery = [python, "-m", "celery", "--quiet", "--app", "dashboard"]
    web = [
        *(python, "-m", "uvicorn", "dashboard.asgi:application"),
        *("--host", settings.WARREN_HOST, "--port", str(settings.WARREN_PORT)),
        *("--ws", "websockets-sansio", "--lifespan", "auto", "--timeout-graceful-shutdown", "3"),
        # Whose X-Forwarded-For is believed is decided by WARREN_PROXIES, not by uvicorn.
        *("--log-level", "warning", "--no-access-log", "--no-server-header", "--no-proxy-headers"),
    ]
    alone = ("--without-gossip", "--without-mingle", "--without-heartbeat", "--loglevel", "WARNING")
    worker = [*celery, "worker", "--pool", "threads", "--concurrency", str(_WORKER_THREADS), *alone]
    # One thread that looks for jobs; each job runs in a thread of its own (brokers.jobs.worker).
    jobs = [*celery, "worker", "--queues", QUEUE, "--pool", "threads", "--concurrency", "1", *alone]
    beat = [
        *(*celery, "beat", "--loglevel", "WARNING", "--pidfile", ""),
        # In memory: what it sends says only that a moment has come, so there is nothing to remember.
        *("--scheduler", "dashboard.beat:Scheduler"),
    ]
    # Django's checks are for developers, and would make each of Celery's processes import all pages.
    shared = {"DJANGO_SETTINGS_MODULE": "dashboard.settings", "C_FORCE_ROOT": "1", "CELERY_SKIP_CHECKS": "1"}
    return [
        Child("web", web, shared),
        Child("worker", worker, {**shared, **_MEMORY}, patience_s=3.0),
        # Jobs end between two steps, and give back what they hold.
        Child("jobs", jobs, {**shared, **_MEMORY}),
        Child("beat", beat, {**shared, "CELERY_LOADER": "dashboard.beat_loader:Loader"}, patience_s=2.0),
    ]


def address() -> str:
    """Return the dashboard's address as a person on this machine types it."""
    # `::` takes no connection to 127.0.0.1.
    everywhere = {"0.0.0.0": "127.0.0.1", "": "127.0.0.1", "::": "::1"}  # noqa: S104 - compared, not bound
    host = everywhere.get(settings.WARREN_HOST, settings.WARREN_HOST)
    return f"http://{f'[{host}]' if ':' in host else host}:{settings.WARREN_PORT}"
