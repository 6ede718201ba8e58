"""Runs before every conversion. 1.2 and 1.3 refuse a database without this column, so after an interrupted
upgrade they can't store more rows in a format that was already converted.
"""

from django.db import migrations


class Migration(migrations.Migration):

    dependencies = [
        ('series', '0003_work_patterns'),
    ]

    run_before = [
        ('accounts', '0019_convert_sessions'),
        ('alerts', '0023_convert_selections_and_routing'),
        ('auto_scans', '0010_convert_selections'),
        ('collect', '0010_convert_stored_formats'),
        ('health', '0003_convert_newest_only'),
        ('jobs', '0009_convert_old_jobs'),
        ('teams', '0006_convert_selections'),
        ('timeline', '0005_convert_baselines'),
    ]

    operations = [
        migrations.RemoveField(
            model_name='span',
            name='stale',
        ),
    ]
