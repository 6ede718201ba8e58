"""The hours of a silence that repeats every week."""

import datetime as dt
from collections.abc import Iterator
from functools import cache
from itertools import count
from typing import Annotated, Literal, Self, get_args
from zoneinfo import ZoneInfo, available_timezones

from pydantic import BaseModel, ConfigDict, Field, field_validator, model_validator

Weekday = Literal["mon", "tue", "wed", "thu", "fri", "sat", "sun"]
WEEKDAYS: tuple[Weekday, ...] = get_args(Weekday)
_TimeOfDay = Annotated[str, Field(pattern=r"^([01][0-9]|2[0-3]):[0-5][0-9]$", examples=["22:00"])]
_DAY = dt.timedelta(days=1)


@cache
def list_time_zones() -> list[str]:
    # `localtime` differs between hosts.
    return sorted(available_timezones() - {"localtime", "Factory"})


class WeeklyHours(BaseModel):
    """Hours that repeat every week. They follow the time zone's clock, including daylight saving time."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    days: list[Weekday] = Field(min_length=1, max_length=7, description="The days on which the hours start.")
    start_time: _TimeOfDay
    end_time: _TimeOfDay = Field(description="If it isn't after `start_time`, it is on the next day.")
    time_zone: str = Field(examples=["Europe/Berlin"])

    @field_validator("time_zone")
    @classmethod
    def _check_time_zone(cls, name: str) -> str:
        if name not in list_time_zones():
            raise ValueError("Enter a time zone such as Europe/Berlin or UTC.")
        return name

    @model_validator(mode="after")
    def _check_hours_end(self) -> Self:
        if self.start_time == self.end_time and set(self.days) == set(WEEKDAYS):
            raise ValueError("These hours would never end. Leave out a day or some hours.")
        return self

    def __str__(self) -> str:
        days = [day.capitalize() for day in WEEKDAYS if day in self.days]
        label = "Daily" if len(days) == len(WEEKDAYS) else ", ".join(days)
        return f"{label} {self.start_time}–{self.end_time} ({self.time_zone})"

    def find_period(self, at_ms: int) -> tuple[int, int]:
        """Return the start and end of the period at `at_ms`, or else of the next one. Adjacent days are one period."""
        periods = self._iter_days(dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC).date() - 9 * _DAY)
        start_ms, end_ms = next(periods)
        for next_start_ms, next_end_ms in periods:
            if next_start_ms > end_ms:
                if end_ms > at_ms:
                    break
                start_ms = next_start_ms
            end_ms = next_end_ms
        return start_ms, end_ms

    def _iter_days(self, first: dt.date) -> Iterator[tuple[int, int]]:
        for offset in count():
            day = first + offset * _DAY
            if WEEKDAYS[day.weekday()] in self.days:
                last_day = day if self.end_time > self.start_time else day + _DAY
                # If clocks go back, a time occurs twice. Start at the first occurrence, and end at the second.
                start_ms = self._to_ms(day, self.start_time, fold=0)
                end_ms = self._to_ms(last_day, self.end_time, fold=1)
                if start_ms < end_ms:
                    yield start_ms, end_ms

    def _to_ms(self, day: dt.date, time: str, fold: int) -> int:
        local = dt.datetime.combine(day, dt.time.fromisoformat(time), ZoneInfo(self.time_zone))
        # If clocks skip this time (PEP 495), use the moment when they jump.
        while local.timestamp() > local.replace(fold=1).timestamp():
            local += dt.timedelta(minutes=1)
        return int(local.replace(fold=fold).timestamp()) * 1000
