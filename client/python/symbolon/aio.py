"""The same calls for asyncio. Cancelling a task cancels its call, but a cancelled write may still be applied."""

import builtins
import os
from collections.abc import AsyncIterator, Generator, Iterable, Mapping
from typing import Any

from . import _native, _requests
from ._calls import Call, run_async
from ._client import ClientBase, on_default_client
from ._frames import hides_variables
from ._requests import Duration
from ._resources import AsyncLease as Lease
from ._resources import AsyncWatch as Watch
from ._values import Change, Metadata, Secret, Token, Version

# `list` is left out, so that `import *` does not replace the built-in one.
__all__ = [
    "Client",
    "Lease",
    "Watch",
    "delete",
    "get",
    "get_many",
    "history",
    "lease",
    "load_env",
    "load_env_file",
    "metadata",
    "put",
    "resolve_env",
    "set_metadata",
    "token",
    "undelete",
    "variables",
    "watch",
]


class _Opening[R: (Lease, Watch)]:
    """A lease or a watch that is opened by `await`, or by `async with`."""

    def __init__(self, session: _native.Session, call: Call[R]) -> None:
        self._session = session
        self._call: Call[R] = call

    def __await__(self) -> Generator[Any, None, R]:
        return run_async(self._session, self._call).__await__()

    async def __aenter__(self) -> R:
        self._resource: R = await self
        return self._resource

    async def __aexit__(self, kind: object, pending: BaseException | None, traceback: object) -> None:
        await self._resource.__aexit__(kind, pending, traceback)


class _OpeningWatch(_Opening[Watch]):
    """A watch that can also be opened by `async for`."""

    async def __aiter__(self) -> AsyncIterator[Change]:
        async with self as changes:
            async for change in changes:
                yield change


class Client(ClientBase):
    """A client with its own settings. Any event loop may use it, and it keeps working in a forked child."""

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def get(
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
        return await run_async(self._session, _requests.get(path, version, purpose, wait, fresh))

    async def get_many(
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
        return await run_async(self._session, _requests.get_many(paths, purpose, wait, fresh, skip_missing))

    @hides_variables
    async def put(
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
        return await run_async(self._session, _requests.put(path, value, cas, ttl, purpose, wait))

    async def delete(self, path: str, *, purpose: str = "", wait: Duration | None = None) -> None:
        """Deletes all versions of a secret. `undelete` restores them."""
        await run_async(self._session, _requests.delete(path, purpose, wait))

    async def undelete(
        self, path: str, versions: Iterable[int] | None = None, *, purpose: str = "", wait: Duration | None = None
    ) -> None:
        """Restores these deleted versions of a secret, or by default all."""
        await run_async(self._session, _requests.undelete(path, versions, purpose, wait))

    async def metadata(self, path: str) -> Metadata:
        """Returns a secret's metadata. It reads no value."""
        return await run_async(self._session, _requests.metadata(path))

    async def set_metadata(
        self, path: str, entries: Mapping[str, str | None], *, purpose: str = "", wait: Duration | None = None
    ) -> None:
        """Sets these metadata entries, and removes those that are `None`. Metadata is not encrypted."""
        await run_async(self._session, _requests.set_metadata(path, entries, purpose, wait))

    async def history(self, path: str) -> builtins.list[Version]:
        """Returns a secret's versions, oldest first. It reads no value."""
        return await run_async(self._session, _requests.history(path))

    async def list(self, folder: str = "", *, recursive: bool = False) -> builtins.list[str]:
        """Returns the paths in a folder; those of subfolders end with a slash. `recursive` lists their secrets."""
        return await run_async(self._session, _requests.list_paths(folder, recursive))

    async def variables(self, folder: str) -> dict[str, str]:
        """Returns the path of each secret in a folder, by the name of its environment variable."""
        return await run_async(self._session, _requests.variables(folder))

    @hides_variables
    async def load_env(
        self, folder: str, *, override: bool = True, purpose: str = "", wait: Duration | None = None
    ) -> builtins.list[str]:
        """Sets a variable in `os.environ` for each secret in a folder, and returns their names."""
        paths = await run_async(self._session, _requests.settable_variables(folder))
        paths = _requests.missing_variables(paths, override)
        secrets = await self.get_many(paths.values(), purpose=purpose, wait=wait, skip_missing=True)
        return _requests.set_folder_variables(paths, secrets)

    @hides_variables
    async def load_env_file(
        self,
        file: str | os.PathLike[str] = ".env",
        *,
        override: bool = False,
        purpose: str = "",
        wait: Duration | None = None,
    ) -> builtins.list[str]:
        """Sets the variables of a .env file, in which `symbolon:PATH` stands for a secret, and returns their names."""
        call = _requests.read_env_file(file, override, purpose, wait)
        return _requests.set_variables(await run_async(self._session, call))

    @hides_variables
    async def resolve_env(self, *, purpose: str = "", wait: Duration | None = None) -> builtins.list[str]:
        """Replaces each `symbolon:PATH` in `os.environ` with that secret, and returns the names of those variables."""
        return _requests.set_variables(await run_async(self._session, _requests.resolve(os.environ, purpose, wait)))

    async def token(self, audience: str, *, purpose: str = "", wait: Duration | None = None) -> Token:
        """Gets a JWT that identifies this program to an audience."""
        return await run_async(self._session, _requests.token(audience, purpose, wait))

    def watch(self, path: str) -> _OpeningWatch:
        """Watches a secret, or with a trailing slash, everything below a folder. It starts when you enter it."""
        session = self._session
        call = Call(_requests.request("watch", path), lambda watch_id, _: Watch(session, watch_id))
        return _OpeningWatch(session, call)

    def lease(self, role: str, *, purpose: str = "", wait: Duration | None = None) -> _Opening[Lease]:
        """Gets a temporary database account for a role such as `main/orders`. Use `async with` or `await`."""
        session, request = self._session, _requests.request("lease", role, purpose, wait)
        return _Opening(session, Call(request, lambda fields, values: Lease(session, role, fields, values)))


get = on_default_client(Client, Client.get)
get_many = on_default_client(Client, Client.get_many)
put = on_default_client(Client, Client.put)
delete = on_default_client(Client, Client.delete)
undelete = on_default_client(Client, Client.undelete)
metadata = on_default_client(Client, Client.metadata)
set_metadata = on_default_client(Client, Client.set_metadata)
history = on_default_client(Client, Client.history)
list = on_default_client(Client, Client.list)
variables = on_default_client(Client, Client.variables)
load_env = on_default_client(Client, Client.load_env)
load_env_file = on_default_client(Client, Client.load_env_file)
resolve_env = on_default_client(Client, Client.resolve_env)
token = on_default_client(Client, Client.token)
watch = on_default_client(Client, Client.watch)
lease = on_default_client(Client, Client.lease)
