"""A cluster in memory, for the tests of your own code.

    with FakeCluster({"prod/stripe/key": "sk_test"}):
        assert symbolon.get("prod/stripe/key").expose() == "sk_test"

With pytest, the fixture `fake_symbolon` installs an empty one.
"""

import json
import multiprocessing
import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from ._calls import checked, scope
from ._frames import hides_variables
from ._requests import FAKE_COUNT_VARIABLE, text, value_bytes
from ._values import Secret
from .errors import Denied, SymbolonError, UsageError

__all__ = ["FakeCluster", "RecordedCall"]


@dataclass(frozen=True)
class RecordedCall:
    """A call that the code under test has made. Reading several secrets is one `get` for each."""

    #: `get`, `put`, `delete`, `undelete`, `metadata`, `set_metadata`, `list`, `watch`, `token` or `lease`.
    operation: str
    #: The secret or folder, `tokens/AUDIENCE`, or `leases/ROLE`.
    path: str
    purpose: str = ""


class FakeCluster:
    """While it is installed, it answers the calls of all clients in this process. Those need no settings."""

    def __init__(self, secrets: Mapping[str, str | bytes | Secret] | None = None) -> None:
        self._fake = scope.create_fake()
        self._is_installed = False
        for path, value in (secrets or {}).items():
            self.put(path, value)

    def install(self) -> FakeCluster:
        """Makes it answer all calls, until `uninstall`. A `with` block does both."""
        self._fake.install()
        self._count(is_installed=True)
        return self

    def uninstall(self) -> None:
        """Gives the calls back to the fake that was installed before, or else to the real cluster."""
        self._fake.uninstall()
        self._count(is_installed=False)

    def __enter__(self) -> FakeCluster:
        return self.install()

    def __exit__(self, *_: object) -> None:
        self.uninstall()

    @hides_variables
    def put(self, path: str, value: str | bytes | Secret) -> int:
        """Writes a new version as somebody else would, and returns its number."""
        return int(self._control("put", value_bytes(value), path=text("path", path)))

    def add_role(self, role: str, url: str) -> None:
        """Makes each lease of a role such as `main/orders` return this URL of your test database."""
        self._control("add_role", value_bytes(url), role=text("role", role))

    def fail(self, path: str = "", error: type[SymbolonError] = Denied) -> None:
        """Makes calls raise `error`: those for a secret, those below a folder with a trailing slash, or all."""
        if not (isinstance(error, type) and issubclass(error, SymbolonError)):
            raise UsageError("error must be one of this package's error classes", "pass a class such as Denied")
        self._control("fail", target=text("path", path), code=error._default_code)

    def recover(self) -> None:
        """Undoes all calls of `fail`."""
        self._control("recover")

    @property
    def calls(self) -> list[RecordedCall]:
        """The calls so far, including those that have failed."""
        return [RecordedCall(**fields) for fields in self._control("calls")]

    def _count(self, is_installed: bool) -> None:
        """Counts the installed fakes in the environment, so that child processes refuse the real cluster."""
        # Each new process of multiprocessing gets a copy of this dictionary.
        inherited = vars(multiprocessing.current_process())["_config"]
        count = inherited.get(FAKE_COUNT_VARIABLE, int(os.environ.pop(FAKE_COUNT_VARIABLE, None) or 0))
        count = inherited[FAKE_COUNT_VARIABLE] = max(count + is_installed - self._is_installed, 0)
        self._is_installed = is_installed
        if count > 0:
            os.environ[FAKE_COUNT_VARIABLE] = str(count)

    def _control(self, command: str, value: bytes = b"", **fields: str) -> Any:
        return json.loads(checked(self._fake.control, json.dumps({"command": command} | fields), value))
