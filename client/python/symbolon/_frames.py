"""Keeps values out of tracebacks. Error trackers record the variables of each frame."""

import functools
import inspect
import traceback
from collections.abc import Callable
from typing import Any, cast


def _clear_frames(error: BaseException) -> None:
    for failure in (error, error.__cause__):
        if failure is not None:
            traceback.clear_frames(failure.__traceback__)


def hides_variables[F: Callable[..., Any]](function: F) -> F:
    """Makes the errors of `function` carry neither its arguments, nor the variables of what it has called."""

    def call(*arguments: Any, **options: Any) -> Any:
        try:
            return function(*arguments, **options)
        except BaseException as error:
            del arguments, options
            _clear_frames(error)
            raise

    async def call_async(*arguments: Any, **options: Any) -> Any:
        try:
            return await function(*arguments, **options)
        except BaseException as error:
            del arguments, options
            _clear_frames(error)
            raise

    return cast(F, functools.wraps(function)(call_async if inspect.iscoroutinefunction(function) else call))
