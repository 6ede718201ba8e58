from django.db import migrations, models


class Migration(migrations.Migration):

    dependencies = [
        ('accounts', '0016_rename_sentence_fields'),
        ('registry', '0010_history_indexes'),
    ]

    operations = [
        migrations.AddIndex(
            model_name='auditentry',
            index=models.Index(fields=['subject', 'at'], name='audit_entry_subject'),
        ),
        migrations.AddIndex(
            model_name='auditentry',
            index=models.Index(fields=['action', 'at'], name='audit_entry_action'),
        ),
        migrations.AddIndex(
            model_name='auditentry',
            index=models.Index(fields=['who'], name='audit_entry_who'),
        ),
        migrations.AddIndex(
            model_name='auditentry',
            index=models.Index(fields=['broker_name'], name='audit_entry_broker_name'),
        ),
    ]
