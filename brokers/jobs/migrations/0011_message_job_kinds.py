"""Gives each job on the replay loop its kind, and keeps only the parameters that apply to that kind."""

from django.db import migrations

SHARED = ("vhost", "queue", "token", "select", "first", "rate", "canary")
PACING = ("max_backlog", "keeps_length_limits")
OPTIONS = {
    "replay": (
        *("target", "from_archive", "undo_of", "is_edited", "settles", "keys", "keeps_undo", "allow_policy"),
        *("stop_after", "pause_on_failures", "retry_answers", "hold_after", "header_edits", *PACING),
    ),
    "delete": ("from_archive", "has_archive_ids", "keeps_undo", "is_synchronous"),
    "archive": ("settles",),
    "put_back": (
        *("undo_of", "skips_returned", "has_archive_ids", "settles", "keeps_unanswered", "is_synchronous"),
        *PACING,
    ),
    "put_back_in_archive": ("undo_of", "skips_returned"),
    "resolve": ("settles", "from_archive", "undo_of", "keeps_undo"),
}


def find_kind(params):
    target = params.get("target", {})
    if target.get("kind") == "nowhere":
        return "resolve" if params.get("settles") else "delete"
    if target.get("kind") == "inbox":
        return "put_back_in_archive" if target.get("is_put_back") else "archive"
    return "put_back" if target.get("is_put_back") else "replay"


def convert_params(params):
    kind = find_kind(params)
    renamed = {"from_archive" if name == "inbox" else name: value for name, value in params.items()}
    return {"kind": kind} | {name: renamed[name] for name in (*SHARED, *OPTIONS[kind]) if name in renamed}


def convert_jobs(apps, schema_editor):
    jobs = apps.get_model("jobs.Job").objects.using(schema_editor.connection.alias)
    old = jobs.filter(kind="replay", params__has_key="queue").exclude(params__has_key="kind")
    for pk in list(old.values_list("pk", flat=True)):
        job = jobs.filter(pk=pk)
        job.update(params=convert_params(job.values_list("params", flat=True).get()))


class Migration(migrations.Migration):
    dependencies = [("jobs", "0010_drop_claim_count")]

    operations = [migrations.RunPython(convert_jobs)]
