"""Django's database session store. Stored sessions keep the backend names that earlier releases wrote."""

from __future__ import annotations

from typing import Any

from django.contrib.auth import BACKEND_SESSION_KEY
from django.contrib.sessions.backends import db

# Django signs a user out if the session names a backend that isn't in AUTHENTICATION_BACKENDS.
_STORED_NAMES = {"dashboard.accounts.sso.backend.SsoBackend": "dashboard.sso.backend.SsoBackend"}
_MODULE_PATHS = {stored: path for path, stored in _STORED_NAMES.items()}


# The class name is part of the signature's salt, so it must stay the same as Django's.
class SessionStore(db.SessionStore):
    def encode(self, session_dict: dict[str, Any]) -> str:
        return super().encode(_rename_backend(session_dict, _STORED_NAMES))

    def decode(self, session_data: bytes | str) -> dict[str, Any]:
        return _rename_backend(super().decode(session_data), _MODULE_PATHS)


def _rename_backend(data: dict[str, Any], names: dict[str, str]) -> dict[str, Any]:
    name = names.get(data.get(BACKEND_SESSION_KEY, ""))
    return {**data, BACKEND_SESSION_KEY: name} if name else data
