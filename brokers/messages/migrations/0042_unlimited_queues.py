from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [
        ("letters", "0041_retry_questions"),
    ]

    operations = [
        migrations.SeparateDatabaseAndState(
            state_operations=[
                migrations.RenameModel("PolicyCopy", "UnlimitedQueue"),
                migrations.AlterModelTable("UnlimitedQueue", "letters_policycopy"),
            ],
        ),
    ]
