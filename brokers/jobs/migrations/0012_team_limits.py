from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('jobs', '0011_message_job_kinds'),
    ]

    operations = [
        migrations.AddField(
            model_name='job',
            name='team_queues',
            field=models.JSONField(null=True),
        ),
    ]
