from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('alerts', '0023_convert_selections_and_routing'),
    ]

    operations = [
        migrations.RemoveIndex(
            model_name='notification',
            name='notification_ungrouped',
        ),
        migrations.RemoveField(
            model_name='alert',
            name='end_told_ms',
        ),
        migrations.RemoveField(
            model_name='alert',
            name='escalate_at_ms',
        ),
        migrations.RemoveField(
            model_name='alert',
            name='escalated_ms',
        ),
        migrations.RemoveField(
            model_name='alert',
            name='team_id',
        ),
        migrations.RemoveField(
            model_name='alert',
            name='tell_again',
        ),
        migrations.RemoveField(
            model_name='alert',
            name='told_ms',
        ),
        migrations.RemoveField(
            model_name='channel',
            name='explicit_routing',
        ),
        migrations.RemoveField(
            model_name='channel',
            name='failure_told_ms',
        ),
        migrations.RemoveField(
            model_name='rule',
            name='object',
        ),
        migrations.RemoveField(
            model_name='silence',
            name='object',
        ),
        migrations.AlterField(
            model_name='rule',
            name='stored_selection',
            field=models.JSONField(blank=True, default=dict),
        ),
        migrations.AlterField(
            model_name='silence',
            name='stored_selection',
            field=models.JSONField(blank=True, default=dict),
        ),
    ]
