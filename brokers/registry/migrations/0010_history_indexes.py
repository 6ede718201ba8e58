import django.db.models.expressions
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0009_queue_last_read'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='brokerobject',
            index=models.Index(condition=models.Q(('gone_ms', None)), fields=['gone_ms', 'broker', 'kind', 'vhost', 'name'], name='object_existing'),
        ),
        migrations.AddIndex(
            model_name='brokerobject',
            index=models.Index(condition=models.Q(('gone_ms__isnull', False)), fields=['broker', 'kind', 'gone_ms', 'first_seen_ms'], name='object_deleted'),
        ),
        migrations.AddIndex(
            model_name='brokerobject',
            index=models.Index(condition=models.Q(('gone_ms__lt', django.db.models.expressions.CombinedExpression(models.F('first_seen_ms'), '+', models.Value(3600000)))), fields=['broker', 'gone_ms'], name='object_short_lived'),
        ),
        migrations.AddIndex(
            model_name='brokerobject',
            index=models.Index(condition=models.Q(('last_read_ms__isnull', False)), fields=['broker', 'kind', 'last_read_ms'], name='object_read'),
        ),
    ]
