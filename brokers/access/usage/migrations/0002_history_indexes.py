from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0010_history_indexes'),
        ('usage', '0001_initial'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='coveredperiod',
            index=models.Index(fields=['broker', 'to_ms'], name='usage_period_end'),
        ),
    ]
