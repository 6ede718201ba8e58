from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('problems', '0006_system_problems'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.RemoveIndex(
            model_name='occurrence',
            name='occurrence_by_key',
        ),
        migrations.AddIndex(
            model_name='occurrence',
            index=models.Index(fields=['key', 'ended_ms'], name='occurrence_by_key_end'),
        ),
    ]
