"""The parameters and responses of the definitions API. `warren definitions --json` prints the same responses."""

from typing import Literal, Self

from ninja import Schema
from pydantic import Field

from brokers.jobs.models import Job
from brokers.rabbitmq.definitions.comparison import Comparison, Status
from dashboard.cluster.actions.definitions_run import ImportResult
from dashboard.cluster.queries.definitions.report import has_drift, summarize_comparison
from dashboard.common.confirmations.api import Confirmable, PreviewOut
from dashboard.core.api.schemas import Text


class DefinitionsScope(Schema):
    """The scope of a definitions request: one vhost or the whole broker."""

    vhost: Text = Field("", description="The vhost. Empty for the whole broker, including its users.")


class DefinitionsDiffQuery(DefinitionsScope):
    """Parameters for comparing a definitions file with a broker."""

    from_vhost: Text = Field("", description="The source vhost in the file, if it differs from `vhost`.")


class DefinitionsImportQuery(DefinitionsDiffQuery, Confirmable):
    """Import options."""

    delete_extra: bool = Field(
        default=False,
        description="Also delete extra objects in the file's sections. Requires `expected_messages` or `confirmation`.",
    )


class SettingChange(Schema):
    """A setting that differs between the definitions file and the broker. Secret values are hidden."""

    setting: str
    old: str = Field(description="The broker's value as text. Empty for a new object.")
    new: str = Field(description="The file's value as text.")


class DefinitionDifference(Schema):
    """An object, such as a queue, that differs between the definitions file and the broker."""

    status: Status = Field(description="`extra`: only on the broker. `conflict`: RabbitMQ can't change the object.")
    section: str = Field(description="The object's section in a definitions file, such as `queues`.")
    vhost: str | None
    name: str
    changes: list[SettingChange]


class LeftOutPart(Schema):
    """A part of the definitions file that isn't imported, with the reason."""

    what: str
    reason: str
    problem: bool = Field(description="The broker can't be made to match this part of the file. This counts as drift.")


class DefinitionsDiff(Schema):
    """The differences between a definitions file and the broker."""

    drift: bool = Field(description="True if there is a difference, or if part of the file can't be imported.")
    summary: str
    identical: int = Field(description="The number of identical objects.")
    differences: list[DefinitionDifference]
    left_out: list[LeftOutPart]

    @classmethod
    def from_comparison(cls, comparison: Comparison, *, ignore_extra: bool = False) -> Self:
        differences = [
            DefinitionDifference(
                status=row.status,
                section=row.section.name,
                vhost=row.vhost,
                name=row.name,
                changes=[SettingChange.from_orm(change) for change in row.changes],
            )
            for row in comparison.differences
        ]
        return cls(
            drift=has_drift(comparison, ignore_extra=ignore_extra),
            summary=summarize_comparison(comparison),
            identical=comparison.unchanged_count,
            differences=differences,
            left_out=[LeftOutPart.from_orm(entry) for entry in comparison.left_out],
        )


class ImportStatus(Schema):
    """The progress or the result of an import."""

    state: Literal["running", "done", "incomplete"] = Field(description="`incomplete`: not every change was applied.")
    job: int | None = Field(description="The job of a large import. Poll `…/definitions/imports/{job}`.")
    entry: int | None = Field(
        description="The audit log entry, for `…/operations/undo`. Null if there was nothing to change."
    )
    total: int = Field(description="The number of objects to create, change or delete.")
    sent: int | None = Field(description="The number of changes that the job has sent so far.")
    applied: int | None = Field(description="The number of changes verified on the broker. Null if not checked.")
    failures: list[str]
    message: str

    @classmethod
    def from_outcome(cls, outcome: ImportResult | Job) -> Self:
        if isinstance(outcome, ImportResult):
            return cls(
                state="done" if outcome.applied == outcome.total else "incomplete",
                job=None,
                entry=outcome.entry_id,
                total=outcome.total,
                sent=None,
                applied=outcome.applied,
                failures=outcome.failures,
                message=outcome.message,
            )
        total, applied = outcome.params["total"], outcome.counts.get("applied")
        return cls(
            state="running" if outcome.is_live else "done" if applied == total else "incomplete",
            job=outcome.pk,
            entry=outcome.audit_id,
            total=total,
            sent=outcome.counts.get("sent", 0),
            applied=applied,
            failures=outcome.progress.get("failures", []),
            message=outcome.detail,
        )


class DefinitionsImport(Schema):
    """The response to a definitions import or to its dry run."""

    diff: DefinitionsDiff = Field(description="The differences before the import.")
    preview: PreviewOut | None = Field(None, description="For a dry run: the messages that would be deleted.")
    result: ImportStatus | None = Field(None, description="Null for a dry run.")
