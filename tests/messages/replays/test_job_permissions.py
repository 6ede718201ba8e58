"""Continuing a job requires the permissions that starting it does. Stopping one requires less."""

import pytest
from django.urls import reverse

from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.spec import ArchiveSpec, DeleteSpec, PutBackSpec, ResolveSpec, Target, UnconfirmedMessages
from dashboard.accounts.models import AuditEntry, Grant, Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.messages.dead_letters import enqueue_replay
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

JOBS = {
    "replay": {"target": Target("own_queue"), "keeps_undo": True},
    "archive": {"kind": ArchiveSpec},
    "put back": {"kind": PutBackSpec},
    "move": {"target": Target("queue", queue="work", vhost="other"), "keeps_undo": True},
    "delete": {"kind": DeleteSpec, "keeps_undo": True},
}
AT_SOURCE = {"replay", "archive", "put back"}
# The vhosts and permissions of an operator, and the jobs that they may continue.
OPERATORS = [
    ("*", ("peek", "purge", "close", "reveal"), set()),
    ("shop", ("replay",), AT_SOURCE),
    ("shop", ("replay", "purge"), AT_SOURCE | {"delete"}),
    ("*", ("replay",), AT_SOURCE | {"move"}),
]


def make_operator(broker, vhosts, permissions):
    user = make_user(None, (Role.OPERATOR, broker, vhosts))
    Grant.objects.filter(user=user).update(**{f"may_{name}": True for name in permissions})
    return make_api_client(user), signed_in(user)


def make_job(broker, state, **settings):
    Job.objects.exclude(state=JobState.DONE).delete()
    job = enqueue_replay(broker, "shop", **settings)
    Job.objects.filter(pk=job.pk).update(state=state)
    return job.pk


@pytest.mark.parametrize(("vhosts", "permissions", "allowed"), OPERATORS)
def test_every_action_on_every_job(vhosts, permissions, allowed):
    broker = make_broker("shop")
    api, browser = make_operator(broker, vhosts, permissions)

    def steer(pk, **fields):
        return browser.post(reverse("pages:replay_steer", args=[pk]), fields).status_code

    continuing = {
        "resume": lambda pk: api.status(f"/replays/{pk}/resume", "POST"),
        "disable undo": lambda pk: api.status(f"/replays/{pk}/disable-undo", "POST"),
        "resume on the page": lambda pk: steer(pk, do="resume"),
        "rate on the page": lambda pk: steer(pk, do="resume", rate="5"),
        "button": lambda pk: 200 if b'value="resume"' in browser.get(f"/replays/{pk}").content else 403,
    }
    for kind, settings in JOBS.items():
        for name, action in continuing.items():
            pk = make_job(broker, JobState.PAUSED, **settings)
            before = Job.objects.values("state", "params").get(pk=pk)
            assert (action(pk) != 403) == (kind in allowed), (kind, name)
            assert kind in allowed or Job.objects.values("state", "params").get(pk=pk) == before
        for verb in ("pause", "cancel"):
            status = api.status(f"/replays/{make_job(broker, JobState.QUEUED, **settings)}/{verb}", "POST")
            assert status == (200 if "replay" in permissions else 403), (kind, verb)

        ended = make_job(broker, JobState.DONE, **settings)
        for body in ({"again": True}, {"again": False}, {"again": False, "dry_run": True}):
            assert (api.status(f"/replays/{ended}/settle", "POST", body) != 403) == (kind in allowed), (kind, body)
        settling = make_job(broker, JobState.PAUSED, kind=ResolveSpec, settles=UnconfirmedMessages(ended, ()))
        assert (continuing["resume"](settling) != 403) == (kind in allowed), kind
    assert AuditEntry.objects.filter(action="letters.resume_replay", outcome="refused").exists()
