from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('access', '0007_rename_sentence_fields'),
        ('jobs', '0005_history_indexes'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='accesschange',
            index=models.Index(fields=['at_ms'], name='access_change_time'),
        ),
        migrations.AddIndex(
            model_name='plan',
            index=models.Index(fields=['made_ms'], name='access_plan_made'),
        ),
        migrations.AddIndex(
            model_name='plan',
            index=models.Index(condition=models.Q(('applied_ms', None)), fields=['applied_ms', 'made_ms'], name='access_plan_unapplied'),
        ),
        migrations.AddIndex(
            model_name='plan',
            index=models.Index(fields=['broker', 'ended_ms'], name='access_plan_ended'),
        ),
        migrations.AddIndex(
            model_name='plan',
            index=models.Index(fields=['broker', 'claimed_until_ms'], name='access_plan_claimed'),
        ),
        migrations.AddIndex(
            model_name='planstep',
            index=models.Index(fields=['at_ms'], name='access_step_at'),
        ),
    ]
