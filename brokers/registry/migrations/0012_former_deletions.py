from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('registry', '0011_taps_disabled'),
    ]

    operations = [
        migrations.AddField(
            model_name='brokerobject',
            name='was_gone_ms',
            field=models.BigIntegerField(null=True),
        ),
    ]
