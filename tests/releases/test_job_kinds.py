"""The migration gives each job of an earlier release its kind."""

from importlib import import_module
from types import SimpleNamespace

import pytest
from django.apps import apps
from django.db import connection

from brokers.jobs.models import Job
from brokers.messages.ledger.spec import (
    ArchiveSpec,
    DeleteSpec,
    MessageSelection,
    PutBackInArchiveSpec,
    PutBackSpec,
    ReplaySpec,
    ResolveSpec,
    Target,
    UnconfirmedMessages,
    parse_replay_spec,
)

pytestmark = pytest.mark.django_db

SETTLES = {"job_id": 7, "lines": [[0, 1]]}
IN_DOUBT = UnconfirmedMessages(7, ((0, 1),))
PUT_BACK = {"kind": "queue", "queue": "dead", "keep_routing_key": True, "is_put_back": True}
REPLAY_OPTIONS = {
    "token": "t",
    "first": 9,
    "rate": 0.5,
    "canary": 2,
    "stop_after": 3,
    "hold_after": 4,
    "undo_of": 5,
    "is_edited": True,
    "pause_on_failures": True,
    "allow_policy": True,
    "max_backlog": 6,
    "keeps_length_limits": True,
    "retry_answers": {"work": "no"},
    "header_edits": {"tries": "reset"},
    "keeps_undo": True,
    "keys": {"ab": ("t-0-1",)},
}
CASES = [
    ({}, ReplaySpec("/", "dead")),
    (
        {"target": {"kind": "queue", "queue": "work"}, "select": {"text": "x"}, "inbox": True, "settles": SETTLES}
        | REPLAY_OPTIONS,
        ReplaySpec(
            "/",
            "dead",
            target=Target("queue", "work"),
            select=MessageSelection(text="x"),
            from_archive=True,
            settles=IN_DOUBT,
            **REPLAY_OPTIONS,
        ),
    ),
    (
        {"target": {"kind": "nowhere"}, "canary": 5, "hold_after": 1_000_000, "allow_policy": True},
        DeleteSpec("/", "dead", canary=5),
    ),
    (
        {"target": {"kind": "nowhere"}, "inbox": True, "has_archive_ids": True, "keeps_undo": True},
        DeleteSpec("/", "dead", from_archive=True, has_archive_ids=True, keeps_undo=True),
    ),
    (
        {"target": {"kind": "inbox"}, "first": 3, "settles": SETTLES},
        ArchiveSpec("/", "dead", first=3, settles=IN_DOUBT),
    ),
    (
        {"target": PUT_BACK, "inbox": True, "undo_of": 5, "max_backlog": 500, "keeps_unanswered": False},
        PutBackSpec("/", "dead", undo_of=5, max_backlog=500, keeps_unanswered=False),
    ),
    (
        {"target": {"kind": "inbox", "is_put_back": True}, "inbox": True, "undo_of": 5, "skips_returned": True},
        PutBackInArchiveSpec("/", "dead", undo_of=5, skips_returned=True),
    ),
    (
        {"target": {"kind": "nowhere"}, "inbox": True, "undo_of": 5, "settles": SETTLES, "max_backlog": 500},
        ResolveSpec("/", "dead", settles=IN_DOUBT, from_archive=True, undo_of=5),
    ),
]


@pytest.mark.parametrize(("old", "expected"), CASES)
def test_job_is_converted_once(old, expected):
    params = {"vhost": "/", "queue": "dead", **old}
    job, other = (Job.objects.create(kind=kind, params=params, created_ms=0) for kind in ("replay", "scan"))
    migration = import_module("brokers.jobs.migrations.0011_message_job_kinds")
    before = Job.objects.get(pk=other.pk).params
    for _ in range(2):
        migration.convert_jobs(apps, SimpleNamespace(connection=connection))
        job.refresh_from_db()
        assert parse_replay_spec(job.params) == expected
        assert job.params.keys() <= {"kind", *expected.__struct_fields__}
    assert Job.objects.get(pk=other.pk).params == before
