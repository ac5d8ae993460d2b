"""Revokes all leases when the interpreter destroys this module. That is after the exit handlers, which may need them.

No running thread may refer to this module's names, or they would never be destroyed.
"""

import atexit
import os
import sys

from ._calls import scope


class _LeaseEnder:
    def __init__(self) -> None:
        # The module's other names may be gone by then, and so is logging.
        self._scope, self._write = scope, os.write

    def __del__(self) -> None:
        self._scope.end_leases()
        for notice in self._scope.take_notices():
            self._write(2, f"symbolon: {notice}\n".encode())


_lease_ender = _LeaseEnder()
# Python destroys only the modules that it lists, and a test may have removed this one from that list.
atexit.register(sys.modules.setdefault, f"{__name__}_{id(scope)}", sys.modules[__name__])
