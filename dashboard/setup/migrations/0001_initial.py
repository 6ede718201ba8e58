import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    initial = True

    dependencies = [
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.CreateModel(
            name='BrokerTest',
            fields=[
                ('broker', models.OneToOneField(db_constraint=False, on_delete=django.db.models.deletion.CASCADE, primary_key=True, related_name='+', serialize=False, to='registry.broker')),
                ('revision', models.PositiveIntegerField()),
                ('tested_ms', models.BigIntegerField()),
                ('problem', models.TextField(blank=True, default='')),
                ('commands', models.TextField(blank=True, default='')),
            ],
        ),
        migrations.CreateModel(
            name='SkippedItem',
            fields=[
                ('key', models.CharField(max_length=40, primary_key=True, serialize=False)),
                ('skipped_by', models.CharField(max_length=150)),
            ],
        ),
    ]
