import django.db.models.deletion
from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('auto_scans', '0010_convert_selections'),
        ('registry', '0011_taps_disabled'),
    ]

    operations = [
        migrations.RemoveConstraint(
            model_name='autoscanrule',
            name='auto_scan_rule',
        ),
        migrations.RemoveField(
            model_name='autoscanrule',
            name='queue',
        ),
        migrations.AlterField(
            model_name='autoscanrule',
            name='stored_selection',
            field=models.JSONField(blank=True, default=dict),
        ),
        migrations.AlterField(
            model_name='collectedqueue',
            name='broker',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='+', to='registry.broker'),
        ),
        migrations.AlterField(
            model_name='collectedqueue',
            name='rule',
            field=models.ForeignKey(on_delete=django.db.models.deletion.CASCADE, related_name='collected', to='auto_scans.autoscanrule'),
        ),
    ]
