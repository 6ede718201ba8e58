import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('problems', '0010_convert_checks'),
        ('registry', '0011_taps_disabled'),
    ]

    operations = [
        migrations.AlterField(
            model_name='detectorrecord',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='detector_records', to='registry.broker'),
        ),
        migrations.DeleteModel(
            name='Check',
        ),
    ]
