from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('alerts', '0013_keep_legacy_notification_state'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='alert',
            index=models.Index(fields=['broker', 'object', 'fired_ms'], name='alert_by_object_time'),
        ),
        migrations.AddIndex(
            model_name='alert',
            index=models.Index(fields=['broker', 'fired_ms'], name='alert_by_broker_time'),
        ),
        migrations.AddIndex(
            model_name='alert',
            index=models.Index(fields=['state', 'ended_ms'], name='alert_by_state'),
        ),
        migrations.AddIndex(
            model_name='notification',
            index=models.Index(fields=['outcome', 'channel'], name='notification_outcome'),
        ),
        migrations.AddIndex(
            model_name='notification',
            index=models.Index(condition=models.Q(('next_try_ms__isnull', False)), fields=['channel', 'next_try_ms'], name='notification_channel_due'),
        ),
        migrations.AddIndex(
            model_name='recipient',
            index=models.Index(fields=['broker', 'closed_ms'], name='recipient_by_broker'),
        ),
        migrations.AddIndex(
            model_name='recipient',
            index=models.Index(condition=models.Q(('closed_ms', None)), fields=['channel', 'closed_ms'], name='recipient_open'),
        ),
        migrations.AddIndex(
            model_name='silence',
            index=models.Index(condition=models.Q(('done', False)), fields=['ends_ms'], name='silence_unprocessed'),
        ),
        migrations.RemoveIndex(
            model_name='alert',
            name='alert_by_object',
        ),
    ]
