"""Every streamed download stops when its reader loses access."""

import re
from datetime import timedelta
from pathlib import Path

import pytest
from django.utils import timezone

from brokers.findings.faults import ProblemIdentity
from brokers.jobs.services import create_job
from brokers.messages.ledger.ledger import Entry, MessageOutcome, log_message_batch
from brokers.messages.ledger.spec import REPLAY, ReplaySpec, serialize_replay_spec
from dashboard.accounts.api import streaming
from dashboard.accounts.models import ApiToken, AuditEntry, Grant, User
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.scans import scan_queue
from tests.support.warren.notifying import store_occurrence

ROOT = Path(__file__).resolve().parents[3]


def prepare_series(request):
    return f"/brokers/{request.getfixturevalue('shop').pk}/series?kind=queue&format=csv&metrics=ready"


def prepare_ledger(request):
    params = serialize_replay_spec(ReplaySpec(vhost="blue", queue="dead"))
    job = create_job(REPLAY, title="dead", source="dead", broker=request.getfixturevalue("shop"), params=params)
    log_message_batch(job.pk, 0, [Entry(b"1", b"", b"work", 9, False, None)], bytes([MessageOutcome.SENT]))
    return f"/replays/{job.pk}/letters?format=csv"


def prepare_messages(request):
    node, vhost = request.getfixturevalue("any_broker"), request.getfixturevalue("vhost")
    queues, broker = Shop(node, vhost), register_test_broker(node, "real")
    queues.dead_letter([b"x " * 150_000] * 2)
    queues.close()
    scan_queue(broker, vhost)
    return f"/brokers/{broker.pk}/queues/{vhost}/dead/scan/export"


def prepare_problems(request):
    fault = ProblemIdentity(request.getfixturevalue("shop").pk, "queue", "blue", "work", "backlog")
    store_occurrence(fault, source="health", severity="warning", title="No consumers", started_ms=1, ended_ms=2)
    return "/problems.csv?from=0"


# Each module that streams a download, and a function that returns a URL with several chunks.
DOWNLOADS = {
    "dashboard/audit_log/api.py": lambda _: "/audit.csv",
    "dashboard/charts/api/series.py": prepare_series,
    "dashboard/messages/api/replays.py": prepare_ledger,
    "dashboard/messages/api/message_export.py": prepare_messages,
    "dashboard/problems/api/problems.py": prepare_problems,
}
OTHER_STREAMS = {
    "dashboard/accounts/api/streaming.py",
    # Public files.
    "dashboard/core/static_files.py",
    # A tap checks its reader's access even while it has nothing to send. See tests/messages/tap.
    "dashboard/messages/api/tap.py",
}


def deactivate_users():
    for user in User.objects.all():
        user.is_active = False
        user.save()


REVOCATIONS = {
    "grant": lambda: Grant.objects.all().delete(),
    "token": lambda: ApiToken.objects.all().delete(),
    "member": deactivate_users,
    "expiry": lambda: ApiToken.objects.update(expires_at=timezone.now() - timedelta(days=1)),
}


def test_every_streamed_response_is_listed():
    sources = {str(file.relative_to(ROOT)): file.read_text() for file in ROOT.glob("dashboard/**/*.py")}
    unguarded = re.compile(r"StreamingHttpResponse\(|FileResponse|\bbuild_streaming_response\(")
    assert {name for name, source in sources.items() if unguarded.search(source)} == OTHER_STREAMS
    guarded = re.compile(r"build_download_response\(\s*request,")
    calls = [name for name, source in sources.items() for _ in guarded.findall(source)]
    assert sorted(calls) == sorted(DOWNLOADS)


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("revocation", REVOCATIONS)
@pytest.mark.parametrize("module", DOWNLOADS)
def test_download_stops(request, any_broker, admin, monkeypatch, module, revocation):
    if revocation == "expiry":
        monkeypatch.setattr(streaming, "_RELOAD_EVERY_S", 0)
    AuditEntry.objects.create(who="sam", via="api", action="queue.purge")
    chunks = iter(admin.call("GET", DOWNLOADS[module](request)).streaming_content)
    assert b"Your permissions changed" not in next(chunks)
    REVOCATIONS[revocation]()
    assert b"Your permissions changed" in next(chunks)
    with pytest.raises(streaming.BrokenOffError):
        next(chunks)
