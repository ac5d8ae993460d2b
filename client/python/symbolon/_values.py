"""The results of calls."""

import json
import secrets
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NoReturn, Protocol, overload

from .errors import UsageError


class _Value(Protocol):
    def expose(self) -> bytes: ...


class _TestValue:
    """The value of a secret that a test has constructed."""

    def __init__(self, value: str | bytes) -> None:
        self._bytes = value.encode() if isinstance(value, str) else value

    def expose(self) -> bytes:
        return self._bytes


class _Label(str):
    """What `str` makes of a secret. It can be printed and logged, but not encoded as a key or a password would be."""

    __slots__ = ()

    def __str__(self) -> str:
        return self

    def encode(self, encoding: str = "utf-8", errors: str = "strict") -> NoReturn:
        raise UsageError(f"{self} is only the label of a secret", "call expose() to get its value")

    def __reduce__(self) -> tuple[type[str], tuple[str]]:
        return str, (str.__str__(self),)


class Secret:
    """A value that cannot be printed by accident. It stays outside Python's memory until you expose it.

    A test can construct one: `Secret("value")`, or `Secret("prod/key", 1, "value")`.
    """

    __slots__ = ("_value", "path", "version")

    @overload
    def __init__(self, value: str | bytes, /) -> None: ...

    @overload
    def __init__(self, path: str, version: int | None, value: str | bytes | _Value) -> None: ...

    @overload
    def __init__(self, *, path: str = ..., version: int | None = ..., value: str | bytes) -> None: ...

    def __init__(self, path: Any = None, version: int | None = 1, value: Any = None) -> None:
        if value is None:
            path, value = None, path
        if value is None:
            raise UsageError("a Secret needs a value", 'write Secret("value")')
        self.path: str = path or "test/secret"
        #: The version that was read. Tokens and the credentials of leases have none.
        self.version = version
        self._value: _Value = _TestValue(value) if isinstance(value, str | bytes) else value

    def expose(self) -> str:
        """Returns the value as text."""
        try:
            return self._value.expose().decode()
        except UnicodeDecodeError:
            # That error holds the value, so ours is raised outside this block.
            pass
        raise UsageError(f"the value of {self.path} is not UTF-8 text", "call expose_bytes()")

    def expose_bytes(self) -> bytes:
        """Returns the value as it is stored."""
        return self._value.expose()

    def json(self) -> Any:
        """Parses the value as JSON. The result is not protected."""
        try:
            return json.loads(self._value.expose())
        except ValueError:
            pass
        raise UsageError(f"the value of {self.path} is not JSON", "call expose()")

    def __repr__(self) -> str:
        version = "" if self.version is None else f" v{self.version}"
        return f"<{type(self).__name__} {self.path}{version}>"

    def __str__(self) -> str:
        # A library that copies the label, and then signs with it, must not get a key that others can guess.
        return _Label(f"{repr(self)[:-1]} #{secrets.token_urlsafe(16)}>")

    def _refuse(self, *_: object) -> NoReturn:
        # A placeholder that is sent in place of a key would fail far from its cause.
        raise UsageError(f"{self!r} cannot become part of a string, or be pickled", "call expose() to get its value")

    __format__ = __add__ = __radd__ = __reduce_ex__ = _refuse

    def __copy__(self) -> Secret:
        return self

    def __deepcopy__(self, _: object) -> Secret:
        return self


class Token(Secret):
    """A JWT."""

    __slots__ = ("expires", "subject")

    def __init__(self, audience: str, subject: str, expires: datetime, value: str | bytes | _Value) -> None:
        super().__init__(f"tokens/{audience}", None, value)
        self.subject = subject
        self.expires = expires


@dataclass(frozen=True)
class Change:
    """What has happened to a watched secret. It has no value."""

    path: str
    #: `put`, `delete`, `undelete`, `destroy` or `metadata`.
    kind: str
    versions: list[int]
    #: The change's position in the cluster's log.
    index: int


@dataclass(frozen=True)
class Version:
    """One version of a secret. It has no value."""

    version: int
    #: `live`, `hidden`, `expired` or `destroyed`.
    state: str
    created: datetime
    expires: datetime | None
    #: The name of the identity that wrote it.
    author: str


@dataclass(frozen=True)
class Metadata:
    """What the nodes know about a secret, apart from its values."""

    #: The number of the latest version.
    latest: int
    #: The entries that `set_metadata` has set.
    entries: dict[str, str]
