"""One line of a checklist item."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Button:
    label: str
    url: str
    kind: Literal["link", "dialog", "post"] = "link"
    # The names and values to post.
    fields: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class Check:
    """`subject` is a broker's or channel's name. `code` is a setting or command to copy."""

    text: str
    is_done: bool = False
    subject: str = ""
    code: str = ""
    buttons: tuple[Button, ...] = ()
