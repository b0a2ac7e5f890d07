from django.db import migrations, models

FIELDS = [
    ("id", models.AutoField(primary_key=True)),
    ("name", models.CharField(max_length=10)),
    ("price", models.DecimalField(max_digits=5, decimal_places=2)),
    ("at", models.DateTimeField()),
    ("details", models.JSONField()),
    ("scan", models.BinaryField()),
]


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel("Order", FIELDS),
        # On SQLite, this copies the table.
        migrations.AlterField(
            "Order", "name", models.CharField(max_length=20, unique=True)
        ),
    )
