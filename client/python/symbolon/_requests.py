"""Checks the arguments of each call, and builds its request. The blocking and the async client share this."""

import json
import math
import os
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

from . import _native
from ._calls import Call, checked, scope
from ._values import Secret, Token
from .errors import UsageError

#: A time, as a number of seconds or as a `timedelta`.
Duration = float | timedelta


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


def open_session(
    context: str | None,
    endpoint: str | None,
    identity: str | os.PathLike[str] | None,
    timeout: Duration | None,
    cache: Iterable[str],
) -> _native.Session:
    identity = os.fspath(identity) if isinstance(identity, os.PathLike) else identity
    settings = {"context": context, "endpoint": endpoint, "identity": identity}
    config: dict[str, Any] = {name: text(name, value) for name, value in settings.items() if value is not None}
    config["timeout"] = _seconds("timeout", timeout)
    config["cache"] = _texts("cache", cache)
    config["environment"] = {name: value for name, value in os.environ.items() if _is_unicode(name + value)}
    return checked(scope.open_session, json.dumps(config))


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
    return Call(request("get", "", purpose, wait) | fields, lambda versions, values: Secret(path, *versions, *values))


def get_many(paths: Iterable[str], purpose: str, wait: Duration | None, fresh: bool) -> Call[dict[str, Secret]]:
    names = _texts("paths", paths)

    def convert(versions: list[int], values: list[_native.Value]) -> dict[str, Secret]:
        return {secret.path: secret for secret in map(Secret, names, versions, values)}

    return Call(request("get", "", purpose, wait) | {"paths": names, "fresh": bool(fresh)}, convert)


def put(
    path: str, value: object, cas: int | None, ttl: Duration | None, purpose: str, wait: Duration | None
) -> Call[int]:
    if isinstance(value, Secret):
        value = value.expose_bytes()
    elif isinstance(value, str):
        if not _is_unicode(value):
            raise UsageError("the value is not valid Unicode", "pass it as bytes")
        value = value.encode()
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _wrong_type("value", value, "a str, bytes or a Secret")
    fields = {"cas": _integer("cas", cas), "ttl": _seconds("ttl", ttl)}
    return Call(request("put", path, purpose, wait) | fields, _plain, bytes(value))


def delete(path: str, purpose: str, wait: Duration | None) -> Call[None]:
    return Call(request("delete", path, purpose, wait), _plain)


def list_paths(folder: str, recursive: bool) -> Call[list[str]]:
    return Call(request("list", folder) | {"recursive": bool(recursive)}, _plain)


def variables(folder: str) -> Call[dict[str, str]]:
    return Call(request("variables", folder), _plain)


def settable_variables(folder: str) -> Call[dict[str, str]]:
    return Call(request("settable_variables", folder), _plain)


def token(audience: str, purpose: str, wait: Duration | None) -> Call[Token]:
    def convert(claims: dict[str, Any], values: list[_native.Value]) -> Token:
        return Token(audience, claims["subject"], datetime.fromtimestamp(claims["expires"], timezone.utc), values[0])

    return Call(request("token", audience, purpose, wait), convert)


def missing_variables(paths: dict[str, str], override: bool) -> dict[str, str]:
    """Returns the entries of `paths` whose variables `load_env` should set."""
    return {name: path for name, path in paths.items() if override or name not in os.environ}


def set_variables(paths: Mapping[str, str], secrets: Mapping[str, Secret]) -> list[str]:
    """Sets all variables, or none if one of the values cannot be in the environment."""
    values = {name: secrets[path].expose_bytes() for name, path in paths.items()}
    for name in values:
        if b"\0" in values[name]:
            raise UsageError(f"{paths[name]} has a zero byte, so it cannot be a variable", "move it to another folder")
    os.environb.update({name.encode(): value for name, value in values.items()})
    return list(paths)
