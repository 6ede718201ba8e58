from django.db import migrations


def ask_about_refused_retries(apps, schema_editor):
    """Warren 1.3 sent such messages with a warning. Their job now asks about its targets, as for unknown retries."""
    jobs = apps.get_model("jobs.Job").objects.using(schema_editor.connection.alias)
    for pk in list(jobs.filter(progress__risks__icontains="retries_refused").values_list("pk", flat=True)):
        progress = jobs.get(pk=pk).progress
        progress["risks"] = sorted({*progress["risks"], "retries_unknown"} - {"retries_refused"})
        progress["unanswered_queues"] = sorted(progress.get("watch", {}).get("targets", ()))
        jobs.filter(pk=pk).update(progress=progress)


class Migration(migrations.Migration):
    dependencies = [("letters", "0040_enable_undo")]

    operations = [migrations.RunPython(ask_about_refused_retries, migrations.RunPython.noop)]
