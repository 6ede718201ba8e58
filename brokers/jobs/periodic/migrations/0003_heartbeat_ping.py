from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('periodic', '0002_system_problems'),
    ]

    operations = [
        migrations.CreateModel(
            name='HeartbeatPing',
            fields=[
                ('id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')),
                ('sent_ms', models.BigIntegerField()),
            ],
        ),
    ]
