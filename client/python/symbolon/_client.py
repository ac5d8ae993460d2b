"""The blocking client, and the default one behind the package's functions."""

import builtins
import os
from collections.abc import Callable, Iterable
from functools import cache
from typing import Concatenate, ParamSpec, TypeVar

from . import _native, _requests
from ._calls import Call, run
from ._requests import Duration
from ._resources import Lease, Watch
from ._values import Secret, Token

P = ParamSpec("P")
T = TypeVar("T")
C = TypeVar("C", bound="ClientBase")


class ClientBase:
    """What the blocking and the async client share."""

    def __init__(
        self,
        *,
        context: str | None = None,
        endpoint: str | None = None,
        identity: str | os.PathLike[str] | None = None,
        timeout: Duration | None = None,
        cache: Iterable[str] = (),
    ) -> None:
        """Reads the settings, but does not connect yet. `cache` names the folders whose values stay in memory."""
        self._session = _requests.open_session(context, endpoint, identity, timeout, cache)
        self._has_cache = bool(cache)

    def close(self) -> None:
        """Disconnects once the open calls, watches and leases have finished. A later call connects again."""
        self._session.close()


@cache
def _default_session() -> _native.Session:
    return ClientBase()._session


def on_default_client(kind: type[C], method: Callable[Concatenate[C, P], T]) -> Callable[P, T]:
    """Turns a method into a function that uses the default settings. Those are read at the first call."""

    @cache
    def default_client() -> C:
        client = kind.__new__(kind)
        client._session, client._has_cache = _default_session(), False
        return client

    def function(*arguments: P.args, **options: P.kwargs) -> T:
        return method(default_client(), *arguments, **options)

    function.__name__ = function.__qualname__ = method.__name__
    function.__doc__ = method.__doc__
    return function


class Client(ClientBase):
    """A client with its own settings. Threads may share it, and it keeps working in a forked child."""

    def __enter__(self: C) -> C:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def get(
        self,
        path: str,
        *,
        version: int | None = None,
        purpose: str = "",
        wait: Duration | None = None,
        fresh: bool = False,
    ) -> Secret:
        """Reads a secret, or with `PATH#PART` one part of it. `fresh` bypasses the cache."""
        if self._has_cache and version is None and not fresh:
            secret = _requests.cached(self._session, path, purpose)
            if secret is not None:
                return secret
        return run(self._session, _requests.get(path, version, purpose, wait, fresh))

    def get_many(
        self, paths: Iterable[str], *, purpose: str = "", wait: Duration | None = None, fresh: bool = False
    ) -> dict[str, Secret]:
        """Reads several secrets concurrently, and returns them by path. It fails if one of them does."""
        return run(self._session, _requests.get_many(paths, purpose, wait, fresh))

    def put(
        self,
        path: str,
        value: str | bytes | Secret,
        *,
        cas: int | None = None,
        ttl: Duration | None = None,
        purpose: str = "",
        wait: Duration | None = None,
    ) -> int:
        """Writes a new version, and returns its number. `cas` is the version that must still be the latest, or 0."""
        return run(self._session, _requests.put(path, value, cas, ttl, purpose, wait))

    def delete(self, path: str, *, purpose: str = "", wait: Duration | None = None) -> None:
        """Deletes all versions of a secret. `symbolon undelete` restores them."""
        run(self._session, _requests.delete(path, purpose, wait))

    def list(self, folder: str = "", *, recursive: bool = False) -> builtins.list[str]:
        """Returns the paths in a folder; those of subfolders end with a slash. `recursive` lists their secrets."""
        return run(self._session, _requests.list_paths(folder, recursive))

    def variables(self, folder: str) -> dict[str, str]:
        """Returns the path of each secret in a folder, by the name of its environment variable."""
        return run(self._session, _requests.variables(folder))

    def load_env(
        self, folder: str, *, override: bool = True, purpose: str = "", wait: Duration | None = None
    ) -> builtins.list[str]:
        """Sets a variable in `os.environ` for each secret in a folder, and returns their names."""
        paths = run(self._session, _requests.settable_variables(folder))
        paths = _requests.missing_variables(paths, override)
        return _requests.set_variables(paths, self.get_many(paths.values(), purpose=purpose, wait=wait))

    def token(self, audience: str, *, purpose: str = "", wait: Duration | None = None) -> Token:
        """Gets a JWT that identifies this program to an audience."""
        return run(self._session, _requests.token(audience, purpose, wait))

    def watch(self, path: str) -> Watch:
        """Starts watching a secret, or with a trailing slash, everything below a folder."""
        session = self._session
        return run(session, Call(_requests.request("watch", path), lambda watch_id, _: Watch(session, watch_id)))

    def lease(self, role: str, *, purpose: str = "", wait: Duration | None = None) -> Lease:
        """Gets a temporary database account for a role such as `main/orders`."""
        request = _requests.request("lease", role, purpose, wait)
        return run(self._session, Call(request, lambda fields, values: Lease(self._session, role, fields, values)))
