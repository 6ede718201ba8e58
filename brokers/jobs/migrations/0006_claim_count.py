"""Keeps workers of 1.1 and earlier from claiming a newer job, whose options and messages they can't read.

They claim with an UPDATE that doesn't increase `claim_count`. The trigger skips that update, so they move on as if
another worker had been faster. A constraint would raise an error instead, and block their own jobs.
"""

from django.db import migrations, models

IS_OLD_CLAIM = "NEW.claim <> '' AND NEW.claim <> OLD.claim AND NEW.claim_count = OLD.claim_count"
TRIGGER = f"CREATE TRIGGER job_old_claim BEFORE UPDATE OF claim ON jobs_job FOR EACH ROW WHEN ({IS_OLD_CLAIM})"


def create_trigger(_apps, schema_editor):
    if schema_editor.connection.vendor == "sqlite":
        schema_editor.execute(f"{TRIGGER} BEGIN SELECT RAISE(IGNORE); END")
        return
    schema_editor.execute(
        "CREATE OR REPLACE FUNCTION warren_skip_update() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'"
    )
    schema_editor.execute(f"{TRIGGER} EXECUTE FUNCTION warren_skip_update()")


def drop_trigger(_apps, schema_editor):
    if schema_editor.connection.vendor == "sqlite":
        schema_editor.execute("DROP TRIGGER job_old_claim")
    else:
        schema_editor.execute("DROP FUNCTION warren_skip_update() CASCADE")


class Migration(migrations.Migration):
    dependencies = [("jobs", "0005_history_indexes")]

    operations = [
        migrations.AddField(model_name="job", name="claim_count", field=models.IntegerField(null=True)),
        migrations.RunPython(create_trigger, drop_trigger),
    ]
