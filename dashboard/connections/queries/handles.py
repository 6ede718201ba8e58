"""Opaque handles that identify connections in forms and URLs.

The connection's name can't be used for this, because it contains IP addresses that some users may not see.
"""

from django.utils.crypto import salted_hmac


def hash_connection_name(connection: str) -> str:
    return salted_hmac("connection", connection, algorithm="sha256").hexdigest()
