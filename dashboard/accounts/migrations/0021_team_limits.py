import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('accounts', '0020_convert_saved_views'),
        ('teams', '0007_drop_stored_selections'),
    ]

    operations = [
        migrations.AddField(
            model_name='apitoken',
            name='team',
            field=models.ForeignKey(null=True, on_delete=django.db.models.deletion.CASCADE, related_name='api_tokens', to='teams.team'),
        ),
        migrations.AddField(
            model_name='grant',
            name='team',
            field=models.ForeignKey(blank=True, null=True, on_delete=django.db.models.deletion.CASCADE, related_name='grants', to='teams.team'),
        ),
    ]
