from django.db import migrations


class Migration(migrations.Migration):

    dependencies = [('alerts', '0010_alerts_to_recipients')]

    operations = [
        migrations.RemoveIndex(
            model_name='alert',
            name='alert_untold',
        ),
        migrations.RemoveIndex(
            model_name='alert',
            name='alert_end_untold',
        ),
        migrations.RemoveIndex(
            model_name='alert',
            name='alert_again',
        ),
        migrations.RemoveIndex(
            model_name='alert',
            name='alert_escalating',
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
    ]
