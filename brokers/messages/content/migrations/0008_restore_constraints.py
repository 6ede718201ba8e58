import django.db.models.deletion
from django.db import migrations, models


def delete_orphans(apps, schema_editor):
    """An older process left these rows behind when it deleted their broker."""
    alias = schema_editor.connection.alias
    brokers = apps.get_model("registry.Broker").objects.using(alias)
    for name in ("ReplayChoice", "SavedHeaderEdit"):
        apps.get_model("content", name).objects.using(alias).exclude(broker__in=brokers).delete()


class Migration(migrations.Migration):

    dependencies = [
        ('content', '0007_default_masking_rules'),
        ('registry', '0011_taps_disabled'),
    ]

    operations = [
        migrations.RunPython(delete_orphans),
        migrations.AlterField(
            model_name='replaychoice',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker'),
        ),
        migrations.AlterField(
            model_name='savedheaderedit',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker'),
        ),
    ]
