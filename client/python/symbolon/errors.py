"""The errors of all calls. None of them contains a secret's value."""

from collections.abc import Sequence
from typing import Any, ClassVar


class SymbolonError(Exception):
    """The base of all errors. `code` is stable, and `symbolon explain CODE` describes it."""

    _default_code: ClassVar[str] = "SY0701"

    def __init__(
        self, message: str = "", next: str = "", code: str | None = None, reasons: Sequence[str] = ()
    ) -> None:
        code = code or self._default_code
        message, next = message or type(self).__name__, next or f"symbolon explain {code}"
        super().__init__(message, next, code, tuple(reasons))
        self.message = message
        self.next = next
        self.code = code
        self.reasons = tuple(reasons)

    def __str__(self) -> str:
        reasons = "".join(f"\n  because  {reason}" for reason in self.reasons)
        return f"{self.message} [{self.code}]{reasons}\n  next     {self.next}"


class UsageError(SymbolonError):
    """An argument is wrong, or a value is used in a way that does not suit it."""


class ConfigurationError(SymbolonError):
    """A setting or a file of this machine is missing or wrong."""

    _default_code = "SY0700"


class LoginNeeded(SymbolonError):
    """The nodes do not accept this identity."""

    _default_code = "SY0401"


class Denied(SymbolonError):
    """The policies do not allow the call."""

    _default_code = "SY0403"


class ApprovalPending(SymbolonError):
    """The call needs an approval that nobody has given yet."""

    _default_code = "SY0422"


class Unavailable(SymbolonError):
    """Too few nodes answer, or they are sealed."""

    _default_code = "SY0505"


class NotFound(SymbolonError):
    """The secret, version, audience or role does not exist."""

    _default_code = "SY0404"


class Conflict(SymbolonError):
    """The secret has another version than the write expected."""

    _default_code = "SY0409"


class VerificationFailed(SymbolonError):
    """An answer did not verify, so a node or the network cannot be trusted."""

    _default_code = "SY0601"


class Timeout(SymbolonError):
    """The call did not finish in time."""

    _default_code = "SY0408"


class OutcomeUnknown(SymbolonError):
    """A change may or may not have been applied."""

    _default_code = "SY0520"


_CLASSES = {kind.__name__: kind for kind in SymbolonError.__subclasses__()}


def _from_description(description: dict[str, Any]) -> SymbolonError:
    kind = _CLASSES.get(description["kind"], SymbolonError)
    return kind(description["message"], description["next"], description["code"], description["reasons"])
