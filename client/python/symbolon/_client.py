"""The blocking client, and the default one behind the package's functions."""

import builtins
import inspect
import os
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Concatenate, Self, cast

from . import _native, _requests
from ._calls import Call, run
from ._frames import hides_variables
from ._requests import Duration
from ._resources import Lease, Watch
from ._values import Metadata, Secret, Token, Version


class ClientBase:
    """What the blocking and the async client share."""

    _own_session: _native.Session | None = None

    @hides_variables
    def __init__(
        self,
        *,
        context: str | None = None,
        endpoint: str | None = None,
        identity: str | os.PathLike[str] | None = None,
        timeout: Duration | None = None,
        cache: Iterable[str] = (),
        offline: Duration | None = None,
    ) -> None:
        """Reads the settings, but does not connect yet.

        `identity` is the path of an identity file, or its text. `cache` names the folders whose values stay in memory,
        and `offline` is how long those outlast an outage.
        """
        self._own_session = _requests.open_session(context, endpoint, identity, timeout, cache, offline)
        self._has_cache = bool(cache)

    @property
    def _session(self) -> _native.Session:
        """A default client opens its session late, so that a call that a test has patched needs none."""
        return self._own_session or _default_session()

    def close(self) -> None:
        """Disconnects once the open calls, watches and leases have finished. A later call connects again."""
        self._session.close()


_kept_session: _native.Session | None = None


def _default_session() -> _native.Session:
    """Returns the session with the default settings. The first call that no fake answers reads those."""
    global _kept_session
    session = _kept_session or ClientBase()._session
    if not _kept_session and not _requests.is_under_fake():
        _kept_session = session
    return session


def on_default_client[C: ClientBase, **P, T](kind: type[C], method: Callable[Concatenate[C, P], T]) -> Callable[P, T]:
    """Turns a method into a function that uses the default settings. Those are read at the first call."""

    client = kind.__new__(kind)
    client._has_cache = False

    # The method is looked up for each call, because a test may have patched it.
    def call(*arguments: P.args, **options: P.kwargs) -> Any:
        return getattr(client, method.__name__)(*arguments, **options)

    async def call_async(*arguments: P.args, **options: P.kwargs) -> Any:
        return await call(*arguments, **options)

    function: Any = hides_variables(call_async if inspect.iscoroutinefunction(method) else call)
    function.__name__ = function.__qualname__ = method.__name__
    function.__module__ = kind.__module__.removesuffix("._client")
    function.__doc__ = method.__doc__
    function.__signature__ = inspect.signature(getattr(client, method.__name__))
    return cast(Callable[P, T], function)


class Client(ClientBase):
    """A client with its own settings. Threads may share it, and it keeps working in a forked child."""

    def __enter__(self) -> Self:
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
        self,
        paths: Iterable[str],
        *,
        purpose: str = "",
        wait: Duration | None = None,
        fresh: bool = False,
        skip_missing: bool = False,
    ) -> dict[str, Secret]:
        """Reads several secrets concurrently, and returns them by path. It fails if one of them does.

        `skip_missing` leaves out those that are deleted, expired or unknown, each with a warning.
        """
        return run(self._session, _requests.get_many(paths, purpose, wait, fresh, skip_missing))

    @hides_variables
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
        """Deletes all versions of a secret. `undelete` restores them."""
        run(self._session, _requests.delete(path, purpose, wait))

    def undelete(
        self, path: str, versions: Iterable[int] | None = None, *, purpose: str = "", wait: Duration | None = None
    ) -> None:
        """Restores these deleted versions of a secret, or by default all."""
        run(self._session, _requests.undelete(path, versions, purpose, wait))

    def metadata(self, path: str) -> Metadata:
        """Returns a secret's metadata. It reads no value."""
        return run(self._session, _requests.metadata(path))

    def set_metadata(
        self, path: str, entries: Mapping[str, str | None], *, purpose: str = "", wait: Duration | None = None
    ) -> None:
        """Sets these metadata entries, and removes those that are `None`. Metadata is not encrypted."""
        run(self._session, _requests.set_metadata(path, entries, purpose, wait))

    def history(self, path: str) -> builtins.list[Version]:
        """Returns a secret's versions, oldest first. It reads no value."""
        return run(self._session, _requests.history(path))

    def list(self, folder: str = "", *, recursive: bool = False) -> builtins.list[str]:
        """Returns the paths in a folder; those of subfolders end with a slash. `recursive` lists their secrets."""
        return run(self._session, _requests.list_paths(folder, recursive))

    def variables(self, folder: str) -> dict[str, str]:
        """Returns the path of each secret in a folder, by the name of its environment variable."""
        return run(self._session, _requests.variables(folder))

    @hides_variables
    def load_env(
        self, folder: str, *, override: bool = True, purpose: str = "", wait: Duration | None = None
    ) -> builtins.list[str]:
        """Sets a variable in `os.environ` for each secret in a folder, and returns their names."""
        paths = run(self._session, _requests.settable_variables(folder))
        paths = _requests.missing_variables(paths, override)
        secrets = self.get_many(paths.values(), purpose=purpose, wait=wait, skip_missing=True)
        return _requests.set_folder_variables(paths, secrets)

    @hides_variables
    def load_env_file(
        self,
        file: str | os.PathLike[str] = ".env",
        *,
        override: bool = False,
        purpose: str = "",
        wait: Duration | None = None,
    ) -> builtins.list[str]:
        """Sets the variables of a .env file, in which `symbolon:PATH` stands for a secret, and returns their names."""
        call = _requests.read_env_file(file, override, purpose, wait)
        return _requests.set_variables(run(self._session, call))

    @hides_variables
    def resolve_env(self, *, purpose: str = "", wait: Duration | None = None) -> builtins.list[str]:
        """Replaces each `symbolon:PATH` in `os.environ` with that secret, and returns the names of those variables."""
        return _requests.set_variables(run(self._session, _requests.resolve(os.environ, purpose, wait)))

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
