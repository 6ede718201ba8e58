"""Adds each vhost's last known topology."""

import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0011_taps_disabled'),
        ('topology', '0005_delete_dismissed_advice'),
    ]

    operations = [
        migrations.CreateModel(
            name='StoredTopology',
            fields=[
                ('id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')),
                ('vhost', models.CharField(max_length=255)),
                ('changed_ms', models.BigIntegerField()),
                ('packed', models.BinaryField()),
                ('broker', models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker')),
            ],
            options={
                'constraints': [models.UniqueConstraint(fields=('broker', 'vhost'), name='stored_topology')],
            },
        ),
    ]
