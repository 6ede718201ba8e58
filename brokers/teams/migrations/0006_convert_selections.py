"""Moves the rest of each selection into its pattern, in place of the label that stood for it."""

from django.db import migrations


def convert_pattern(pattern, selections):
    stored = isinstance(pattern, dict) and selections.get(pattern.get("name"))
    if not stored:
        return pattern
    fields = {name: stored[name] for name in ("include", "exclude", "work_queues_only")}
    fields["name"] = fields.pop("include")[0] if len(stored["include"]) == 1 else ""
    return {name: value for name, value in (pattern | fields).items() if value}


def convert(apps, schema_editor):
    teams = apps.get_model("teams.Team").objects.using(schema_editor.connection.alias)
    for team in teams.exclude(stored_selections={}):
        queues = [convert_pattern(pattern, team.stored_selections) for pattern in team.queues]
        if queues != list(team.queues):
            teams.filter(pk=team.pk).update(queues=queues)


class Migration(migrations.Migration):
    dependencies = [("teams", "0005_name_selections")]

    operations = [migrations.RunPython(convert)]
