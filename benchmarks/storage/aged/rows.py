"""Inserts a model's rows with one statement, at a steady rate over the installation's life."""

from dataclasses import dataclass

from django.core.management.color import no_style
from django.db import connection
from django.db.models import Field, Model

from brokers.core.clock import DAY_MS, HOUR_MS

FULL_DAYS = 400


@dataclass(frozen=True)
class Sql:
    """An expression that can use the row's ID `i` and its time `t`, in Unix milliseconds."""

    text: str


ID = Sql("i")
TIME = Sql("t")


@dataclass(frozen=True)
class Past:
    """The last `days` of the same 400 days, so that two installations differ only in their older rows."""

    days: int
    end_ms: int
    rows: int

    def insert(self, model: type[Model], *, kept_days: int = FULL_DAYS, offset: int = 0, **values: object) -> None:
        """Spread `rows` over the model's retention. Required times default to the row's time."""
        meta = model._meta  # noqa: SLF001 - a public API
        fields = meta.concrete_fields
        assert values.keys() <= {field.name for field in fields}, model
        expressions = []
        params = []
        for field in fields:
            value = values[field.name] if field.name in values else _get_default(field, offset)
            if not isinstance(value, Sql):
                expressions.append("%s")
                params.append(field.get_db_prep_save(value, connection))
            elif field.get_internal_type() == "DateTimeField":
                convert = (
                    "datetime({} / 1000, 'unixepoch')" if connection.vendor == "sqlite" else "to_timestamp({} / 1000)"
                )
                expressions.append(convert.format(value.text))
            else:
                expressions.append(value.text.replace("%", "%%"))
        first = self.rows - self.rows * min(self.days, kept_days) // kept_days + 1
        time = f"{self.end_ms - HOUR_MS} - ({self.rows} - i) * {kept_days * DAY_MS // self.rows}"
        columns = ", ".join(f'"{field.column}"' for field in fields)
        with connection.cursor() as cursor:
            cursor.execute(
                f"INSERT INTO {meta.db_table} ({columns}) WITH RECURSIVE numbers(i) AS "
                f"(SELECT CAST({first} AS BIGINT) UNION ALL SELECT i + 1 FROM numbers WHERE i < {self.rows}) "
                f"SELECT {', '.join(expressions)} FROM (SELECT i, {time} AS t FROM numbers) AS timed",
                params,
            )
            for statement in connection.ops.sequence_reset_sql(no_style(), [model]):
                cursor.execute(statement)


def cycle(*texts: str) -> Sql:
    """Give the rows these values in turn."""
    cases = " ".join(f"WHEN {number} THEN '{text}'" for number, text in enumerate(texts))
    return Sql(f"CASE i % {len(texts)} {cases} END")


def _get_default(field: Field, offset: int) -> object:
    if field.primary_key:
        return Sql(f"i + {offset}")
    is_time = field.name.endswith("_ms") or field.get_internal_type() == "DateTimeField"
    return TIME if is_time and not field.null and not field.has_default() else field.get_default()
