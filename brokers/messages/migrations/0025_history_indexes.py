from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('jobs', '0005_history_indexes'),
        ('letters', '0024_grouping_version'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='archivedmessage',
            index=models.Index(fields=['place', 'broker', 'vhost', 'queue'], name='inbox_place'),
        ),
        migrations.AddIndex(
            model_name='failuregroup',
            index=models.Index(fields=['read_ms'], name='failure_group_read'),
        ),
    ]
