from django.db import migrations


class Migration(migrations.Migration):

    dependencies = [
        ('series', '0003_work_patterns'),
    ]

    operations = [
        migrations.RemoveField(
            model_name='span',
            name='stale',
        ),
    ]
