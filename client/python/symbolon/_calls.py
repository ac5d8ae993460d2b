"""Starts calls on the native thread, and waits for them in a thread or in an event loop.

The native code never calls Python. It makes a socket readable instead, so the GIL is free during a call, and signals,
gevent and eventlet work as they do for any other socket.
"""

import asyncio
import atexit
import json
import logging
import os
import select
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import Any

from . import _native
from .errors import SymbolonError, UsageError, _from_description

# How often a waiting call checks that it is still in its own process. With gevent, a fork copies waiting calls.
_FORK_CHECK_SECONDS = 1

# How often notices are logged while no call is waiting.
_NOTICE_SECONDS = 1

scope = _native.Scope()
_logger = logging.getLogger("symbolon")
_encode = json.JSONEncoder(allow_nan=False).encode


@dataclass
class Call[T]:
    """A request, and the function that turns its result and its values into what the caller gets."""

    request: dict[str, Any]
    convert: Callable[[Any, list[_native.Value]], T]
    value: bytes = b""

    def __repr__(self) -> str:
        return f"<Call {self.request['operation']}>"

    def start(self, session: _native.Session, queue: _native.Queue) -> int:
        return checked(scope.start, session, queue, _encode(self.request), self.value)

    def finish(self, response: str, values: list[_native.Value]) -> T:
        outcome = json.loads(response)
        if "error" in outcome:
            raise _from_description(outcome["error"])
        return self.convert(outcome["ok"], values)


def checked[T](function: Callable[..., T], *arguments: object) -> T:
    """Calls a native function, and raises its failure as one of our errors."""
    try:
        return function(*arguments)
    except _native.Failure as failure:
        description = failure.args[0]
    # Error trackers record the variables of each frame, and these hold values or the whole environment.
    del arguments
    raise _from_description(json.loads(description))


def inherited(subject: str) -> SymbolonError:
    return UsageError(f"this {subject} belongs to the parent process", f"start a new {subject} after the fork")


def _log_notices() -> None:
    for notice in scope.take_notices():
        _logger.warning("symbolon: %s", notice)


def log_notices_between_calls() -> None:
    """Starts a thread that logs what happens to leases and caches, unless this process has one."""
    _start_notice_thread(os.getpid())


@cache
def _start_notice_thread(process: int) -> None:
    def keep_logging() -> None:
        # Tests often replace `time.sleep`. With gevent, a fork copies this loop.
        while not threading.Event().wait(_NOTICE_SECONDS) and os.getpid() == process:
            _log_notices()

    # Python starts no thread during its shutdown. Calls still log the notices.
    with suppress(RuntimeError):
        threading.Thread(target=keep_logging, name="symbolon-notices", daemon=True).start()


def _take(queue: _native.Queue, socket: int) -> list[tuple[int, str, list[_native.Value]]]:
    with suppress(BlockingIOError):
        os.read(socket, 4096)
    return queue.take()


def _wait_until_readable(socket: int, seconds: float) -> None:
    # eventlet removes `poll`. Otherwise `poll` is better, because `select` fails for descriptors above 1023.
    if not hasattr(select, "poll"):
        select.select([socket], [], [], seconds)
        return
    poller = select.poll()
    poller.register(socket, select.POLLIN)
    poller.poll(seconds * 1000)


def run[T](session: _native.Session, call: Call[T]) -> T:
    """Makes a call, and blocks until it has finished. An exception from a signal handler cancels it."""
    # Each call has its own queue, because a signal handler may make another one while this one waits.
    queue, socket = checked(_native.Queue.open)
    process, call_id = os.getpid(), None
    try:
        call_id = call.start(session, queue)
        while True:
            _wait_until_readable(socket, _FORK_CHECK_SECONDS)
            if os.getpid() != process:
                raise inherited("call")
            completions = _take(queue, socket)
            _log_notices()
            for _, response, values in completions:
                call_id = None
                return call.finish(response, values)
    finally:
        os.close(socket)
        if call_id is not None:
            scope.cancel(call_id)


class _Dispatcher:
    """Hands results to the tasks of one event loop. It exists only while one of them waits."""

    by_loop: dict[asyncio.AbstractEventLoop, _Dispatcher] = {}

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.queue, self.socket = checked(_native.Queue.open)
        self.loop = loop
        self.process = os.getpid()
        self.futures: dict[int, asyncio.Future[tuple[str, list[_native.Value]]]] = {}
        loop.add_reader(self.socket, self.deliver)
        self.by_loop[loop] = self

    def deliver(self) -> None:
        # A child that runs its parent's loop must not take the parent's wake-ups.
        completions = _take(self.queue, self.socket) if self.process == os.getpid() else []
        for call_id, response, values in completions:
            future = self.futures.get(call_id)
            if future is not None and not future.done():
                future.set_result((response, values))
        _log_notices()

    def close_if_unused(self) -> None:
        if not self.futures and self.by_loop.get(self.loop) is self:
            del self.by_loop[self.loop]
            self.loop.remove_reader(self.socket)
            os.close(self.socket)


async def run_async[T](session: _native.Session, call: Call[T]) -> T:
    """Makes a call. Cancelling the task cancels it."""
    loop = asyncio.get_running_loop()
    dispatcher = _Dispatcher.by_loop.get(loop) or _Dispatcher(loop)
    try:
        call_id = call.start(session, dispatcher.queue)
        dispatcher.futures[call_id] = loop.create_future()
        try:
            response, values = await dispatcher.futures[call_id]
        except BaseException:
            scope.cancel(call_id)
            raise
        finally:
            del dispatcher.futures[call_id]
    finally:
        dispatcher.close_if_unused()
    return call.finish(response, values)


# Only one thread at a time can pause the native thread.
_fork_lock = threading.Lock()


def _before_fork() -> None:
    _fork_lock.acquire()
    scope.before_fork()


def _after_fork(is_child: bool) -> None:
    scope.after_fork(is_child)
    if is_child:
        _Dispatcher.by_loop.clear()
    # uWSGI can call this hook without having called the one before the fork.
    if _fork_lock.locked():
        _fork_lock.release()


os.register_at_fork(
    before=_before_fork, after_in_parent=lambda: _after_fork(False), after_in_child=lambda: _after_fork(True)
)
atexit.register(_log_notices)
