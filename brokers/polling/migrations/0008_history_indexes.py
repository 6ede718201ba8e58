from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('collect', '0007_downtime'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='brokerevent',
            index=models.Index(fields=['at_ms'], name='event_at'),
        ),
        migrations.AddIndex(
            model_name='brokerevent',
            index=models.Index(fields=['broker', 'kind', 'at_ms'], name='event_by_kind'),
        ),
    ]
