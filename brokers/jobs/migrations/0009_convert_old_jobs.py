"""Removes what kept older releases working, and fills in the parameters that their jobs lack."""

from django.db import migrations

from brokers.core import clock

LIVE = ("queued", "running", "waiting", "paused")


def drop_guards(_apps, schema_editor):
    if schema_editor.connection.vendor == "sqlite":
        schema_editor.execute("DROP TRIGGER IF EXISTS job_old_claim")
    else:
        schema_editor.execute("DROP FUNCTION IF EXISTS warren_skip_update() CASCADE")
        schema_editor.execute("DROP VIEW IF EXISTS run_warren_decrypt_archive_first_or_lose_archived_messages")


def convert_jobs(apps, schema_editor):
    jobs = apps.get_model("jobs.Job").objects.using(schema_editor.connection.alias)
    for job in jobs.filter(kind="load.run").exclude(params__has_key="number"):
        jobs.filter(pk=job.pk).update(params=job.params | {"number": job.pk})
    for job in jobs.filter(state__in=LIVE, params__has_key="plan").exclude(params__has_key="allowance"):
        jobs.filter(pk=job.pk).update(params=job.params | {"allowance": {"unlimited": True}})
    jobs.filter(kind="operations.many", state__in=LIVE).exclude(params__has_key="allowance").update(
        state="cancelled", ended_ms=clock.now_ms(), detail="Stopped by an upgrade. Select the remaining objects again."
    )
    # A periodic task indexes the archive now.
    jobs.filter(kind="scan", state__in=LIVE, params__has_key="archive").update(state="done", ended_ms=clock.now_ms())


class Migration(migrations.Migration):
    dependencies = [("jobs", "0008_share_key")]

    operations = [migrations.RunPython(drop_guards), migrations.RunPython(convert_jobs)]
