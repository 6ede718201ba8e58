import django.db.models.deletion
from django.db import migrations, models


def delete_orphans(apps, schema_editor):
    """An older process left these rows behind when it deleted their broker."""
    alias = schema_editor.connection.alias
    brokers = apps.get_model("registry.Broker").objects.using(alias)
    for name in ("BrokerTest",):
        apps.get_model("setup", name).objects.using(alias).exclude(broker__in=brokers).delete()


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0011_taps_disabled'),
        ('setup', '0001_initial'),
    ]

    operations = [
        migrations.RunPython(delete_orphans),
        migrations.AlterField(
            model_name='brokertest',
            name='broker',
            field=models.OneToOneField(on_delete=django.db.models.deletion.CASCADE, primary_key=True, related_name='+', serialize=False, to='registry.broker'),
        ),
    ]
