"""Turns uploaded files into a schema: `.proto` files, Protobuf descriptor sets, or Avro schemas."""

import importlib.util
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any, Final

from brokers.messages.content.decoding.values import SchemaError
from brokers.messages.content.models import BodyFormat
from brokers.messages.content.settings import parse_schema

MAX_UPLOAD_BYTES: Final = 10 << 20
MAX_FILES: Final = 1000
_MAX_TYPE_NAME: Final = 500
_COMPILE_TIMEOUT_S: Final = 30
_IMPORT: Final = re.compile(rb"""\bimport\s+(?:public\s+|weak\s+)?["']([^"'\n]{1,500})["']""")
_SAFE_PATH: Final = re.compile(r"(?:\w[\w .+()-]{0,99}/){0,20}\w[\w .+()-]{0,99}", re.ASCII)
_AVRO_SUFFIXES: Final = frozenset({".avsc", ".json"})
_STRING_OR_COMMENT: Final = re.compile(r'("(?:[^"\\]++|\\.?)*+"?)|//[^\n]*+|/\*.*?(?:\*/|\Z)', re.DOTALL)
# Where Confluent Schema Registry and AWS Glue put a schema, and the name of its format.
_WRAPPER_FIELDS: Final = {"schema": "schemaType", "SchemaDefinition": "DataFormat"}


@dataclass(frozen=True, slots=True)
class UploadedSchema:
    """A validated schema, in the form that BodySchema stores."""

    format: BodyFormat
    content: bytes
    types: list[str]


def read_uploaded_schema(files: Mapping[str, bytes]) -> UploadedSchema:
    """Combine uploaded files, given as content by name, into one validated schema. Raises SchemaError."""
    if not files or len(files) > MAX_FILES or sum(map(len, files.values())) > MAX_UPLOAD_BYTES:
        raise SchemaError(f"Upload 1 to {MAX_FILES:,} files, at most {MAX_UPLOAD_BYTES >> 20} MiB in total.")
    suffixes = {PurePosixPath(name).suffix.lower() for name in files}
    if suffixes == {".proto"}:
        body_format, content = BodyFormat.PROTOBUF, _compile_proto_files(files)
    elif suffixes <= _AVRO_SUFFIXES:
        body_format, content = _combine_json_files(files)
    elif suffixes.isdisjoint({".proto", *_AVRO_SUFFIXES}):
        # Concatenating Protobuf messages merges them.
        body_format, content = BodyFormat.PROTOBUF, b"".join(files.values())
    else:
        raise SchemaError("Upload one kind of file at a time: .proto files, descriptor sets or .avsc files.")
    types = parse_schema(body_format, content).types
    if not types:
        raise SchemaError("The files define no Protobuf message or Avro record.")
    if not all(name.isprintable() and len(name) <= _MAX_TYPE_NAME for name in types):
        raise SchemaError(f"Type names must have at most {_MAX_TYPE_NAME} characters, and no control characters.")
    return UploadedSchema(body_format, content, types)


def _combine_json_files(files: Mapping[str, bytes]) -> tuple[BodyFormat, bytes]:
    """Combine Avro schemas, or the responses of a schema registry, which can also hold .proto files."""
    documents = {name: _read_json(name, content) for name, content in files.items()}
    avro, protos = [], {}
    for name, document in documents.items():
        kind, schema = _unwrap_schema(document)
        if kind == "AVRO":
            is_text = isinstance(schema, str) and schema is not document
            avro.append(_read_json(f"The schema in {name}", schema.encode(errors="replace")) if is_text else schema)
        elif kind == "PROTOBUF":
            protos[str(PurePosixPath(name).with_suffix(".proto"))] = str(schema).encode(errors="replace")
        elif kind == "JSON":
            raise SchemaError(f"{name} is a JSON Schema. Warren reads JSON bodies without a schema.")
        else:
            raise SchemaError(f"{name} has the schema type {kind!r:.40}. Upload an Avro or Protobuf schema.")
    if avro and protos:
        raise SchemaError("Upload Avro and Protobuf schemas separately.")
    return (
        (BodyFormat.PROTOBUF, _compile_proto_files(protos)) if protos else (BodyFormat.AVRO, json.dumps(avro).encode())
    )


def _unwrap_schema(document: object) -> tuple[object, Any]:
    """Return the name of a schema's format, and the schema without its registry's wrapper."""
    if isinstance(document, dict):
        for field, format_field in _WRAPPER_FIELDS.items():
            if field in document and "type" not in document:
                return document.get(format_field) or "AVRO", document[field]
        if document.get("type") == "object":
            return "JSON", document
    return "AVRO", document


def _read_json(name: str, content: bytes) -> object:
    """Parse JSON that may have comments, as Avro's Java tools allow."""
    try:
        text = content.decode(json.detect_encoding(content))
        # Comments become spaces, so that errors have the right line and column.
        return json.loads(_STRING_OR_COMMENT.sub(lambda match: match[1] or re.sub(r".", " ", match[0]), text))
    except json.JSONDecodeError as error:
        raise SchemaError(f"{name}: invalid JSON at line {error.lineno}, column {error.colno}.") from error
    except (ValueError, RecursionError) as error:
        raise SchemaError(f"{name} is not a JSON file.") from error


def _compile_proto_files(files: Mapping[str, bytes]) -> bytes:
    """Return the descriptor set for `.proto` files."""
    if importlib.util.find_spec("grpc_tools") is None:
        raise SchemaError(
            "The .proto compiler is not installed. Install the package grpcio-tools, or upload a descriptor set: "
            "protoc --include_imports --descriptor_set_out=schema.pb *.proto"
        )
    sources = _rename_files_to_match_imports(files)
    with tempfile.TemporaryDirectory(prefix="warren-proto-") as folder:
        root, output = Path(folder, "sources"), Path(folder, "schema.pb")
        try:
            for name, content in sources.items():
                (root / name).parent.mkdir(parents=True, exist_ok=True)
                (root / name).write_bytes(content)
        except (FileExistsError, NotADirectoryError, IsADirectoryError) as error:
            raise SchemaError("A file has the same name as a folder. Rename the file.") from error
        # Isolated mode keeps the uploaded files off the module search path.
        command = [sys.executable, "-I", "-m", "grpc_tools.protoc", "-I.", "--include_imports", f"-o{output}", *sources]
        try:
            result = subprocess.run(command, cwd=root, capture_output=True, timeout=_COMPILE_TIMEOUT_S, check=False)  # noqa: S603 - the file names are validated
        except subprocess.TimeoutExpired as error:
            raise SchemaError(f"Compiling took over {_COMPILE_TIMEOUT_S} seconds. Upload a descriptor set.") from error
        if result.returncode:
            errors = [line for line in result.stderr.decode(errors="replace").splitlines() if "warning:" not in line]
            raise SchemaError(f"The files don't compile. {' '.join(errors[:3]):.600}")
        return output.read_bytes()


def _rename_files_to_match_imports(files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Give .proto files the paths that `import` statements use, because browsers upload files without folders."""
    imports = {path.decode(errors="replace") for content in files.values() for path in _IMPORT.findall(content)}
    missing = sorted(path for path in imports - files.keys() if not path.startswith("google/protobuf/"))
    by_file_name = {PurePosixPath(path).name: path for path in missing}
    placed = {name if name in imports else by_file_name.get(name, name): content for name, content in files.items()}
    for name in placed:
        if not _SAFE_PATH.fullmatch(name):
            raise SchemaError(f"{name!r:.200} is not a valid file name. Use a relative path such as shop/order.proto.")
    return placed
