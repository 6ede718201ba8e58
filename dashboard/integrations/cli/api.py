"""Implements the `warren api` command, whose options follow `gh api`."""

import json
import sys
from argparse import Namespace
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import requests

from brokers.core.text_encoding import FileError, parse_json
from dashboard.integrations.cli.client import ApiError, Client
from dashboard.integrations.cli.output import CliError, Json, escape_multiline_text, print_json, read_file


def run(client: Client, options: Namespace) -> int:
    path = _parse_path(client, options.path)
    fields = [_split_field(pair) for pair in options.raw_field]
    fields += [(name, _parse_value(text)) for name, text in map(_split_field, options.field)]
    body: Json | bytes | None = None if options.input is None else read_file(options.input)
    method = options.method or ("GET" if body is None and not fields else "POST")
    query = []
    if body is None and method not in {"GET", "DELETE"}:
        body = dict(fields)
    else:
        query = [(name, value if isinstance(value, str) else json.dumps(value)) for name, value in fields]
    if options.paginate and method != "GET":
        raise CliError("--paginate works only with GET. Add -X GET to send fields as query parameters.")
    try:
        if options.paginate:
            print_json(_fetch_all_items(client, path, query))
        else:
            with client.send(method, path, query, body, stream=True) as response:
                _print_response(response)
    except ApiError as error:
        raise CliError(f"{error} (HTTP {error.status})" if error.status else str(error)) from error
    except requests.RequestException as error:
        raise CliError("The response was interrupted, so the output is incomplete.") from error
    return 0


def _parse_path(client: Client, text: str) -> str:
    """Accept a path with or without the API's root, as in a page's `next` link."""
    route = text.partition("?")[0]
    if "://" in route or ".." in route.split("/"):
        raise CliError("Enter a path under /api/v1, such as brokers. To choose the server, use --url.")
    root = urlsplit(client.api_url).path
    return "/" + f"/{text.lstrip('/')}".removeprefix(f"{root}/").removeprefix("/api/v1/").lstrip("/")


def _split_field(pair: str) -> tuple[str, Any]:
    name, equals, value = pair.partition("=")
    if not (name and equals):
        raise CliError(f"Write {pair!r} as NAME=VALUE.")
    return name, value


def _parse_value(text: str) -> Any:
    with suppress(FileError):
        return parse_json(text)
    return text


def _fetch_all_items(client: Client, path: str, query: list[tuple[str, str]]) -> list[Json]:
    page = client.decode_json(client.send("GET", path, query))
    if "items" not in page:
        raise CliError("This route has no pages. Remove --paginate.")
    items = list(page["items"])
    while page.get("next"):
        page = client.get(_parse_path(client, page["next"]))
        items += page["items"]
    return items


def _print_response(response: requests.Response) -> None:
    """Indent JSON. Copy other formats as they arrive, and escape them only for a terminal."""
    if response.headers.get("Content-Type", "").startswith("application/json") and response.content:
        print_json(response.json())
        return
    response.encoding = "utf-8"
    for chunk in response.iter_content(None, decode_unicode=sys.stdout.isatty()):
        if isinstance(chunk, str):
            sys.stdout.write(escape_multiline_text(chunk.replace("\r\n", "\n")))
        else:
            sys.stdout.buffer.write(chunk)
        sys.stdout.flush()
