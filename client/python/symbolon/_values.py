"""The results of calls."""

import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NoReturn

from . import _native
from .errors import UsageError


class Secret:
    """A value that cannot be printed by accident. It stays outside Python's memory until you expose it."""

    __slots__ = ("_value", "path", "version")

    def __init__(self, path: str, version: int | None, value: _native.Value) -> None:
        self.path = path
        #: The version that was read. Tokens and the credentials of leases have none.
        self.version = version
        self._value = value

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

    def _refuse(self, *_: object) -> NoReturn:
        # A placeholder that is sent in place of a key would fail far from its cause.
        raise UsageError(f"{self!r} cannot become part of a string, or be pickled", "call expose() to get its value")

    __format__ = __add__ = __radd__ = __reduce_ex__ = _refuse

    def __copy__(self) -> "Secret":
        return self

    def __deepcopy__(self, _: object) -> "Secret":
        return self


class Token(Secret):
    """A JWT."""

    __slots__ = ("expires", "subject")

    def __init__(self, audience: str, subject: str, expires: datetime, value: _native.Value) -> None:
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
