"""Checks the arguments of each call, and builds its request. The blocking and the async client share this."""

import json
import math
import os
import sys
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

from . import _native
from ._calls import Call, checked, log_notices_between_calls, scope
from ._values import Metadata, Secret, Token, Version
from .errors import UsageError

#: A time, as a number of seconds or as a `timedelta`.
Duration = float | timedelta

#: The variable that counts the installed fake clusters.
FAKE_COUNT_VARIABLE = "SYMBOLON_FAKE_CLUSTERS"

# Linux starts no program that would inherit a larger variable, counting its name.
_VARIABLE_BYTES_MAX = 128 * 1024


def _wrong_type(name: str, value: object, expected: str) -> UsageError:
    return UsageError(f"{name} must be {expected}, but has the type {type(value).__name__}", f"pass {expected}")


def text(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise _wrong_type(name, value, "a str")
    return value


def _texts(name: str, values: object) -> list[str]:
    if isinstance(values, str) or not isinstance(values, Iterable):
        raise _wrong_type(name, values, "a list of str")
    return [text(f"each item of {name}", value) for value in values]


def _integer(name: str, value: object) -> int | None:
    if value is not None and (isinstance(value, bool) or not isinstance(value, int)):
        raise _wrong_type(name, value, "an int")
    return value


def _seconds(name: str, value: object) -> float | None:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if value is not None and (isinstance(value, bool) or not isinstance(value, int | float)):
        raise _wrong_type(name, value, "a number of seconds or a timedelta")
    if isinstance(value, float) and not math.isfinite(value):
        raise UsageError(f"{name} is not a finite number", "pass a number of seconds")
    return value


def _is_unicode(value: str) -> bool:
    return value.isascii() or not any("\ud800" <= character <= "\udfff" for character in value)


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if _is_unicode(name + value)}


def _inherited_fakes() -> dict[str, str]:
    """Returns the count of the parent's fakes. A child of multiprocessing's fork server has an older environment."""
    module = sys.modules.get("multiprocessing.process")
    count = module.current_process()._config.get(FAKE_COUNT_VARIABLE) if module else None
    return {FAKE_COUNT_VARIABLE: str(count)} if count is not None else {}


def is_under_fake() -> bool:
    return (_inherited_fakes() or os.environ).get(FAKE_COUNT_VARIABLE, "") not in ("", "0")


def _time(milliseconds: int) -> datetime:
    latest = datetime.max.replace(microsecond=0, tzinfo=UTC)
    return datetime.fromtimestamp(min(milliseconds / 1000, latest.timestamp()), UTC)


def is_reference(value: object) -> bool:
    """Returns whether `value` is like `symbolon:prod/key`. `symbolon://` begins the address of a cluster."""
    return isinstance(value, str) and value.startswith("symbolon:") and not value.startswith("symbolon://")


def open_session(
    context: str | None,
    endpoint: str | None,
    identity: str | os.PathLike[str] | None,
    timeout: Duration | None,
    cache: Iterable[str],
    offline: Duration | None,
) -> _native.Session:
    identity = os.fspath(identity) if isinstance(identity, os.PathLike) else identity
    settings = {"context": context, "endpoint": endpoint, "identity": identity}
    config: dict[str, Any] = {name: text(name, value) for name, value in settings.items() if value is not None}
    config["timeout"] = _seconds("timeout", timeout)
    config["cache"] = _texts("cache", cache)
    config["offline"] = _seconds("offline", offline)
    # Error trackers record local variables, so none holds the environment.
    session = checked(scope.open_session, json.dumps(config | {"environment": _environment() | _inherited_fakes()}))
    if config["offline"]:
        log_notices_between_calls()
    return session


def request(operation: str, target: object, purpose: object = "", wait: object = None) -> dict[str, Any]:
    return {
        "operation": operation,
        "target": text("the first argument", target),
        "purpose": text("purpose", purpose),
        "wait": _seconds("wait", wait),
    }


def _plain(result: Any, _: list[_native.Value]) -> Any:
    return result


def cached(session: _native.Session, path: str, purpose: str) -> Secret | None:
    try:
        entry = session.get_cached(path, purpose)
    except (TypeError, UnicodeError):
        # The read that follows explains what is wrong.
        return None
    return entry and Secret(path, *entry)


def get(path: str, version: int | None, purpose: str, wait: Duration | None, fresh: bool) -> Call[Secret]:
    fields = {"paths": [text("path", path)], "version": _integer("version", version), "fresh": bool(fresh)}
    return Call(request("get", "", purpose, wait) | fields, lambda found, values: Secret(path, found[0][1], values[0]))


def get_many(
    paths: Iterable[str], purpose: str, wait: Duration | None, fresh: bool, skip_missing: bool
) -> Call[dict[str, Secret]]:
    def convert(found: list[tuple[str, int]], values: list[_native.Value]) -> dict[str, Secret]:
        return {path: Secret(path, version, value) for (path, version), value in zip(found, values, strict=True)}

    fields = {"paths": _texts("paths", paths), "fresh": bool(fresh), "skip_missing": bool(skip_missing)}
    return Call(request("get", "", purpose, wait) | fields, convert)


def value_bytes(value: object) -> bytes:
    if isinstance(value, Secret):
        value = value.expose_bytes()
    elif isinstance(value, str):
        if not _is_unicode(value):
            raise UsageError("the value is not valid Unicode", "pass it as bytes")
        value = value.encode()
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _wrong_type("value", value, "a str, bytes or a Secret")
    return bytes(value)


def put(
    path: str, value: object, cas: int | None, ttl: Duration | None, purpose: str, wait: Duration | None
) -> Call[int]:
    fields = {"cas": _integer("cas", cas), "ttl": _seconds("ttl", ttl)}
    return Call(request("put", path, purpose, wait) | fields, _plain, value_bytes(value))


def delete(path: str, purpose: str, wait: Duration | None) -> Call[None]:
    return Call(request("delete", path, purpose, wait), _plain)


def undelete(path: str, versions: Iterable[int] | None, purpose: str, wait: Duration | None) -> Call[None]:
    if not isinstance(versions, Iterable | None):
        raise _wrong_type("versions", versions, "a list of int")
    numbers = None if versions is None else [_integer("each item of versions", version) for version in versions]
    return Call(request("undelete", path, purpose, wait) | {"versions": numbers}, _plain)


def metadata(path: str) -> Call[Metadata]:
    return Call(request("metadata", path), lambda fields, _: Metadata(fields["latest"], fields["entries"]))


def history(path: str) -> Call[list[Version]]:
    def to_version(fields: dict[str, Any]) -> Version:
        expires = None if fields["expires_ms"] is None else _time(fields["expires_ms"])
        return Version(fields["version"], fields["state"], _time(fields["created_ms"]), expires, fields["author"])

    return Call(request("metadata", path), lambda fields, _: list(map(to_version, fields["versions"])))


def set_metadata(path: str, entries: Mapping[str, str | None], purpose: str, wait: Duration | None) -> Call[None]:
    if not isinstance(entries, Mapping):
        raise _wrong_type("entries", entries, "a dict")
    texts = {
        text("each key", key): None if value is None else text("each entry", value) for key, value in entries.items()
    }
    return Call(request("set_metadata", path, purpose, wait) | {"entries": texts}, _plain)


def list_paths(folder: str, recursive: bool) -> Call[list[str]]:
    return Call(request("list", folder) | {"recursive": bool(recursive)}, _plain)


def variables(folder: str) -> Call[dict[str, str]]:
    return Call(request("variables", folder), _plain)


def settable_variables(folder: str) -> Call[dict[str, str]]:
    return Call(request("settable_variables", folder), _plain)


def token(audience: str, purpose: str, wait: Duration | None) -> Call[Token]:
    def convert(claims: dict[str, Any], values: list[_native.Value]) -> Token:
        return Token(audience, claims["subject"], datetime.fromtimestamp(claims["expires"], UTC), values[0])

    return Call(request("token", audience, purpose, wait), convert)


def resolve(
    variables: Mapping[str, str], purpose: str, wait: Duration | None, fills_derived: bool = False
) -> Call[dict[str, Secret]]:
    """Reads the secret for each of the `variables` that is a reference, or with `fills_derived`, contains one."""
    references = {name: value for name, value in variables.items() if "symbolon:" in value and _is_unicode(value)}
    fields = {"environment": references, "fills_derived": fills_derived}
    return Call(request("resolve_env", "", purpose, wait) | fields, _by_variable)


def read_env_file(
    file: str | os.PathLike[str], override: bool, purpose: str, wait: Duration | None
) -> Call[dict[str, Secret]]:
    path = os.fspath(file) if isinstance(file, os.PathLike) else file
    fields = {"environment": _environment(), "override": bool(override)}
    return Call(request("load_env_file", path, purpose, wait) | fields, _by_variable)


def _by_variable(names: list[str], values: list[_native.Value]) -> dict[str, Secret]:
    return {name: Secret(name, None, value) for name, value in zip(names, values, strict=True)}


def missing_variables(paths: dict[str, str], override: bool) -> dict[str, str]:
    """Returns the entries of `paths` whose variables `load_env` should set."""
    if override:
        return paths
    return {name: path for name, path in paths.items() if os.environ.get(name) in (None, f"symbolon:{path}")}


def set_folder_variables(paths: Mapping[str, str], secrets: Mapping[str, Secret]) -> list[str]:
    return set_variables({name: secrets[path] for name, path in paths.items() if path in secrets})


def set_variables(secrets: Mapping[str, Secret]) -> list[str]:
    """Sets all variables, or none if one of the values cannot be in the environment."""
    values = {name: secret.expose_bytes() for name, secret in secrets.items()}
    for name in values:
        if b"\0" in values[name]:
            raise UsageError(f"{secrets[name].path} has a zero byte, so it cannot be a variable", "read it with get")
        if len(name) + len(values[name]) + 2 > _VARIABLE_BYTES_MAX:
            raise UsageError(f"{secrets[name].path} is too large for a variable", "read it with get")
    os.environb.update({name.encode(): value for name, value in values.items()})
    return list(secrets)
