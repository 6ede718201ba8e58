"""A job holds only the options of its kind, and a request that its kind can't serve is refused."""

import pytest
from django.http import QueryDict

from brokers.jobs.models import Job, JobState
from brokers.messages.ledger.spec import (
    ArchiveSpec,
    DeleteSpec,
    PutBackInArchiveSpec,
    PutBackSpec,
    ReplaySpec,
    ResolveSpec,
    UnconfirmedMessages,
    parse_replay_spec,
)
from dashboard.accounts.audit import get_command_line_actor
from dashboard.messages.actions import replay_controls
from dashboard.messages.actions.replay_request import InvalidReplayError
from dashboard.messages.api.new_replay import parse_replay_fields
from dashboard.messages.forms.replay import ReplayForm
from tests.support.builders import make_broker
from tests.support.messages.dead_letters import enqueue_replay
from tests.support.warren.pages import signed_in

pytestmark = pytest.mark.django_db(transaction=True)

# Each kind with its options, its title, and its `to.kind`, `inbox` and `is_put_back` in the API.
KINDS = [
    (ReplaySpec, {"max_backlog": 5, "keeps_undo": True}, "Replay", ("origin", False, False)),
    (DeleteSpec, {"keeps_undo": True}, "Deletion", ("nowhere", False, False)),
    (ArchiveSpec, {}, "Archive job", ("inbox", False, False)),
    (PutBackSpec, {"max_backlog": 5}, "Put-back job", ("queue", True, True)),
    (PutBackInArchiveSpec, {"undo_of": 99}, "Put-back job", ("inbox", True, True)),
    (ResolveSpec, {"settles": UnconfirmedMessages(99, ())}, "Deletion", ("nowhere", False, False)),
]


@pytest.mark.parametrize(("kind", "options", "title", "fields"), KINDS)
def test_paused_job_is_shown_and_changed(api, kind, options, title, fields):
    job = enqueue_replay(make_broker(), "/", kind=kind, **options)
    Job.objects.filter(pk=job.pk).update(state=JobState.PAUSED)
    job.refresh_from_db()
    assert f"{title} {job.pk}" in signed_in(api.user).get(f"/replays/{job.pk}").text
    item = api.get(f"/replays/{job.pk}")
    assert (item["to"]["kind"], item["inbox"], item["is_put_back"]) == fields

    actor = get_command_line_actor()
    replay_controls.disable_replay_protection(actor, job)
    replay_controls.disable_undo(actor, job)
    replay_controls.set_replay_rate(actor, job, 2)
    job.refresh_from_db()
    spec = parse_replay_spec(job.params)
    assert (type(spec), spec.is_protected, spec.may_keep_copies, spec.rate) == (kind, False, False, 2)
    assert spec.keeps_length_limits == ("max_backlog" in options)
    assert job.params.keys() <= {"kind", *kind.__struct_fields__}


def test_deletion_form_ignores_a_replays_options():
    form = ReplayForm(QueryDict("vhost=/&name=dead&to=queue&to_queue=work&canary=2&stop_after=1&first=3"), DeleteSpec)
    assert form.is_valid()
    assert form.to_spec() == DeleteSpec("/", "dead", first=3, keeps_undo=True)


@pytest.mark.parametrize(
    ("kind", "source", "error"),
    [
        (ArchiveSpec, "archived=1", "already in the archive"),
        (ArchiveSpec, "undo_of=1", "can only be replayed"),
        (DeleteSpec, "undo_of=1", "can only be replayed"),
    ],
)
def test_unsupported_source_is_not_replaced_by_another(kind, source, error):
    form = ReplayForm(QueryDict(f"vhost=/&name=dead&{source}"), kind)
    assert form.is_valid()
    with pytest.raises(InvalidReplayError, match=error):
        form.to_spec()


def test_command_and_mcp_check_numbers_like_the_api():
    rights = get_command_line_actor().rights
    with pytest.raises(InvalidReplayError, match="max_backlog: Must be at least 1"):
        parse_replay_fields(rights, broker_id=make_broker().pk, vhost="/", queue="dead", max_backlog=0)
