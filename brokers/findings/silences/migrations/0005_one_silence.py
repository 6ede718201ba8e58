import django.db.models.deletion
from django.db import migrations, models

import brokers.findings.silences.models

CASCADE = django.db.models.deletion.CASCADE
ORIGINS = [(name, name.replace("_", " ").title()) for name in ("user", "risk", "team", "work_pattern", "question", "rejected")]
ENDS = [(name, name.title()) for name in ("time", "worse", "undone")]

EXISTING = {
    "id": models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name="ID"),
    "stored_selection": models.JSONField(blank=True, default=dict),
    "reason": models.TextField(blank=True, default=""),
    "created_by": models.CharField(blank=True, default="", max_length=150),
    "created_ms": models.BigIntegerField(),
    "starts_ms": models.BigIntegerField(default=0),
    "ends_ms": models.BigIntegerField(db_index=True, default=2**62),
    "rule": models.ForeignKey(blank=True, null=True, on_delete=CASCADE, related_name="silences", to="alerts.rule"),
    "broker_pattern": models.CharField(blank=True, default="", max_length=200),
    "vhost": models.CharField(blank=True, default="", max_length=1020),
    "fault": models.CharField(blank=True, db_default="", default="", max_length=100),
    "title": models.TextField(blank=True, db_default="", default=""),
    "severity": models.CharField(blank=True, db_default="", default="", max_length=10),
    "kind": models.CharField(blank=True, db_default="", default="", max_length=10),
    "names": models.JSONField(blank=True, null=True),
    "weekly": models.JSONField(blank=True, null=True),
    "renews_ms": models.BigIntegerField(blank=True, db_index=True, null=True),
}
CHANGED = {
    "vhost": models.TextField(blank=True, default=""),
    "fault": models.CharField(blank=True, default="", max_length=100),
    "title": models.TextField(blank=True, default=""),
    "severity": models.CharField(blank=True, default="", max_length=10),
    "kind": models.CharField(blank=True, default="", max_length=20),
}
ADDED = {
    "broker": models.ForeignKey(null=True, on_delete=CASCADE, related_name="silences", to="registry.broker"),
    "origin": models.CharField(choices=ORIGINS, default="user", max_length=12),
    "until": models.CharField(choices=ENDS, default="time", max_length=10),
    "version": models.PositiveIntegerField(default=brokers.findings.silences.models.create_version),
    **{name: models.TextField(blank=True, default="") for name in ("name", "unit", "exceeded_reason")},
    **{name: models.BooleanField(default=False) for name in ("recurring", "may_be_intended")},
    **{name: models.FloatField(null=True) for name in ("up_to", "level")},
    **{name: models.BigIntegerField(null=True) for name in ("event_ms", "exceeded_ms", "crossed_ms", "missing_ms")},
}


class Migration(migrations.Migration):
    dependencies = [("health", "0004_drop_newest_only"), ("alerts", "0028_drop_acknowledgments")]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[migrations.CreateModel("Silence", list(EXISTING.items()), {"db_table": "alerts_silence"})]
        ),
        *(migrations.AlterField("silence", name, field) for name, field in CHANGED.items()),
        *(migrations.AddField("silence", name, field) for name, field in ADDED.items()),
    ]
