import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0011_taps_disabled'),
        ('timeline', '0005_convert_baselines'),
    ]

    operations = [
        migrations.AlterField(
            model_name='temporaryqueuesummary',
            name='broker',
            field=models.ForeignKey(db_index=False, on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker'),
        ),
    ]
