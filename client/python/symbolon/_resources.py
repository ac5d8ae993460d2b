"""Watches and leases, which stay open after the call that has made them."""

import json
import logging
import os
import threading
import weakref
from typing import Any
from urllib.parse import urlencode

from . import _exit, _native  # noqa: F401 (_exit ends the leases)
from ._calls import Call, checked, inherited, log_notices_between_calls, run, run_async, scope
from ._requests import text
from ._values import Change, Secret
from .errors import SymbolonError, _from_description


class _WatchBase:
    def __init__(self, session: _native.Session, watch_id: int) -> None:
        self._session = session
        self._id = watch_id
        self._process = os.getpid()
        self._last_index = 0
        self._lock = threading.Lock()
        self._finalizer = weakref.finalize(self, scope.cancel, watch_id)
        # Closing the watch at exit would wake its thread while the interpreter shuts down.
        self._finalizer.atexit = False

    def close(self) -> None:
        """Ends the watch, and with it the loop that iterates over it. Any thread may call this."""
        self._finalizer()

    def _next_change(self) -> Call[Change | None]:
        if os.getpid() != self._process:
            raise inherited("watch")
        return Call({"operation": "next_change", "resource": self._id, "after": self._last_index}, self._receive)

    def _receive(self, fields: dict[str, Any] | None, _: list[_native.Value]) -> Change | None:
        return None if fields is None else Change(**fields)

    def _claim(self, change: Change) -> bool:
        """Returns whether `change` is for this caller, and not one that another thread or task has already got."""
        with self._lock:
            is_new = change.index > self._last_index
            self._last_index = max(self._last_index, change.index)
            return is_new


class Watch(_WatchBase):
    """An iterator over the changes since the watch was started."""

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Change:
        while change := run(self._session, self._next_change()):
            if self._claim(change):
                return change
        raise StopIteration

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncWatch(_WatchBase):
    """An async iterator over the changes since the watch was started. Cancelling a wait loses no change."""

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Change:
        while change := await run_async(self._session, self._next_change()):
            if self._claim(change):
                return change
        raise StopAsyncIteration

    async def __aenter__(self) -> AsyncWatch:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class _LeaseBase:
    def __init__(self, session: _native.Session, role: str, fields: dict[str, Any], values: list[_native.Value]):
        self._session = session
        self._id: int = fields["id"]
        self._url = values[1]
        self._end: SymbolonError | None = None
        self.role = role
        self.user: str = fields["user"]
        self.password = Secret(f"leases/{role}#password", None, values[0])
        self.host: str = fields["host"]
        self.port: int = fields["port"]
        self.database: str = fields["database"]
        #: The file with the CA certificates that verify the database, if that uses TLS.
        self.ca_file: str | None = fields["caFile"]
        log_notices_between_calls()

    def url(self, scheme: str | None = None) -> Secret:
        """Returns the credentials and the address as a URL. SQLAlchemy needs a scheme such as `postgresql+psycopg`."""
        value = self._url if scheme is None else checked(self._url.with_scheme, text("scheme", scheme))
        if self.ca_file is not None:
            # Only Python's clients for Redis know these parameters. Without them, Celery verifies nothing.
            options = {"ssl_cert_reqs": "required", "ssl_check_hostname": "true", "ssl_ca_certs": self.ca_file}
            value = value.with_redis_query(urlencode(options))
        return Secret(f"leases/{self.role}#url", None, value)

    @property
    def ended(self) -> SymbolonError | None:
        """Why the lease has ended, or `None` while it lasts. A forked child always sees `None`."""
        description = scope.lease_end(self._id)
        return _from_description(json.loads(description)) if description else self._end

    def __repr__(self) -> str:
        return f"<Lease {self.role} {self.user}>"

    def _revocation(self) -> Call[None]:
        return Call({"operation": "end_lease", "resource": self._id}, lambda *_: None)

    def _forget(self) -> None:
        """Frees a lease that was revoked. The exit completes a revocation that has failed or was interrupted."""
        self._end = self.ended
        scope.cancel(self._id)

    def _report_failed_end(self, error: SymbolonError, pending: BaseException | None) -> None:
        """Raises the error of a revocation, unless that would replace the one that ends the block."""
        if pending is None:
            raise error
        logging.getLogger("symbolon").warning("symbolon: %s", error)


class Lease(_LeaseBase):
    """A database account that renews itself, until its block, the process or the permission ends."""

    def end(self) -> None:
        """Locks the account, and closes its sessions. In a forked child, this does nothing."""
        run(self._session, self._revocation())
        self._forget()

    def __enter__(self) -> Lease:
        return self

    def __exit__(self, _kind: object, pending: BaseException | None, _traceback: object) -> None:
        try:
            self.end()
        except SymbolonError as error:
            self._report_failed_end(error, pending)


class AsyncLease(_LeaseBase):
    """A database account that renews itself, until its block, the process or the permission ends."""

    async def end(self) -> None:
        """Locks the account, and closes its sessions. In a forked child, this does nothing."""
        await run_async(self._session, self._revocation())
        self._forget()

    async def __aenter__(self) -> AsyncLease:
        return self

    async def __aexit__(self, _kind: object, pending: BaseException | None, _traceback: object) -> None:
        try:
            await self.end()
        except SymbolonError as error:
            self._report_failed_end(error, pending)
