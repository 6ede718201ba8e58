from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('collect', '0008_history_indexes'),
    ]

    operations = [
        migrations.AddField(
            model_name='pollstate',
            name='early_depths',
            field=models.BinaryField(null=True),
        ),
        migrations.AddField(
            model_name='pollstate',
            name='early_depths_ms',
            field=models.BigIntegerField(null=True),
        ),
    ]
