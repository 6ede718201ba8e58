"""Finds out whether the source or the destination is missing when creating a binding returns 404."""

from difflib import get_close_matches

from brokers.rabbitmq.errors import ErrorKind, NotFoundError
from brokers.rabbitmq.operations.operation import Read, Values


class MissingEndError(NotFoundError):
    """A binding's source or destination doesn't exist. `field` is "source" or "destination".

    The error message only mentions objects in the binding's own vhost.
    """

    def __init__(self, field: str, detail: str, remedy: str) -> None:
        super().__init__(ErrorKind.NOT_FOUND, detail, remedy, status=404)
        self.field = field


def find_missing_source_or_destination(read: Read, binding: Values) -> MissingEndError | None:
    """Return an error for a binding's missing source or destination, or None if both exist."""
    vhost = binding["vhost"]
    for field, kind in (("source", "exchange"), ("destination", binding["destination_type"])):
        name = binding[field]
        if read(f"{kind}s", vhost, name, disable_stats="true") is None:
            names = [row["name"] for row in read(f"{kind}s", vhost, columns="name", disable_stats="true") or ()]
            similar = get_close_matches(name, names, n=1)
            remedy = f'Did you mean "{similar[0]}"?' if similar else f"Check the name, or declare the {kind} first."
            return MissingEndError(field, f'There is no {kind} "{name}" in vhost "{vhost}".', remedy)
    return None
