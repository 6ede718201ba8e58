from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('jobs', '0004_rename_sentence_fields'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='job',
            index=models.Index(fields=['source', 'kind'], name='job_by_source'),
        ),
        migrations.AddIndex(
            model_name='job',
            index=models.Index(fields=['kind', 'id'], name='job_by_kind'),
        ),
        migrations.AddIndex(
            model_name='job',
            index=models.Index(condition=models.Q(('ended_ms__isnull', False)), fields=['ended_ms'], name='job_by_end'),
        ),
    ]
