from django.db import migrations


class Migration(migrations.Migration):

    dependencies = [
        ('jobs', '0009_convert_old_jobs'),
        ('letters', '0043_encrypt_archive'),
    ]

    operations = [
        migrations.RemoveField(
            model_name='job',
            name='claim_count',
        ),
    ]
