import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('jobs', '0010_drop_claim_count'),
        ('letters', '0044_convert_stored_formats'),
        ('registry', '0011_taps_disabled'),
    ]

    operations = [
        migrations.RemoveIndex(
            model_name='archivedmessage',
            name='inbox_unconverted',
        ),
        migrations.RemoveField(
            model_name='archivedmessage',
            name='plain_body',
        ),
        migrations.RemoveField(
            model_name='archivedmessage',
            name='plain_exchange',
        ),
        migrations.RemoveField(
            model_name='archivedmessage',
            name='plain_properties',
        ),
        migrations.RemoveField(
            model_name='archivedmessage',
            name='plain_routing_key',
        ),
        migrations.RemoveField(
            model_name='archivesettings',
            name='compaction',
        ),
        migrations.RemoveField(
            model_name='tapslot',
            name='ended_ms',
        ),
        migrations.RemoveField(
            model_name='tapslot',
            name='exchange',
        ),
        migrations.RemoveField(
            model_name='tapslot',
            name='release_requests',
        ),
        migrations.RemoveField(
            model_name='tapslot',
            name='released_exchange',
        ),
        migrations.RemoveField(
            model_name='tapslot',
            name='vhost',
        ),
        migrations.AlterField(
            model_name='archivedmessage',
            name='doubt',
            field=models.CharField(blank=True, default='', max_length=20),
        ),
        migrations.AlterField(
            model_name='archivedmessage',
            name='properties_size',
            field=models.IntegerField(default=0),
        ),
        migrations.AlterField(
            model_name='droppedcopies',
            name='job',
            field=models.OneToOneField(on_delete=django.db.models.deletion.CASCADE, primary_key=True, related_name='+', serialize=False, to='jobs.job'),
        ),
        migrations.AlterField(
            model_name='replayedit',
            name='job',
            field=models.OneToOneField(on_delete=django.db.models.deletion.CASCADE, primary_key=True, related_name='+', serialize=False, to='jobs.job'),
        ),
        migrations.AlterField(
            model_name='tapslot',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker'),
        ),
        migrations.AlterField(
            model_name='unlimitedqueue',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker'),
        ),
    ]
