from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('letters', '0012_remove_group_note_and_count'),
    ]

    operations = [
        migrations.CreateModel(
            name='MemoryReservation',
            fields=[
                ('id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')),
                ('cluster', models.TextField()),
                ('nodes', models.JSONField(default=list)),
                ('queue', models.TextField()),
                ('size', models.BigIntegerField(default=0)),
                ('claimed_until_ms', models.BigIntegerField(default=0)),
            ],
        ),
    ]
