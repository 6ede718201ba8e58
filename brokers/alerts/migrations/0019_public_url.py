from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('alerts', '0018_recipient_labels'),
    ]

    operations = [
        migrations.CreateModel(
            name='PublicUrl',
            fields=[
                ('id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')),
                ('origin', models.CharField(blank=True, max_length=300)),
            ],
        ),
    ]
