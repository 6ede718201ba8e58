import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('health', '0003_convert_newest_only'),
        ('registry', '0011_taps_disabled'),
    ]

    operations = [
        migrations.AlterField(
            model_name='expectation',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='expectations', to='registry.broker'),
        ),
        migrations.AlterField(
            model_name='expectation',
            name='origin',
            field=models.CharField(choices=[('user', 'User'), ('team', 'Team'), ('work_pattern', 'Work Pattern'), ('question', 'Question'), ('rejected', 'Rejected')], max_length=12),
        ),
        migrations.DeleteModel(
            name='NewestOnly',
        ),
    ]
