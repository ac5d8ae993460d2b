"""Reads secrets from a Symbolon cluster, with the settings and the identity of the `symbolon` command.

    import symbolon

    stripe.api_key = symbolon.get("prod/stripe/key").expose()

Importing this package connects to nothing; the first call does. `symbolon.aio` has the same calls for asyncio.
"""

from . import aio
from ._client import Client, on_default_client
from ._resources import Lease, Watch
from ._values import Change, Secret, Token
from .errors import (
    ApprovalPending,
    ConfigurationError,
    Conflict,
    Denied,
    LoginNeeded,
    NotFound,
    OutcomeUnknown,
    SymbolonError,
    Timeout,
    Unavailable,
    UsageError,
    VerificationFailed,
)

# `list` is left out, so that `import *` does not replace the built-in one.
__all__ = [
    "ApprovalPending",
    "Change",
    "Client",
    "ConfigurationError",
    "Conflict",
    "Denied",
    "Lease",
    "LoginNeeded",
    "NotFound",
    "OutcomeUnknown",
    "Secret",
    "SymbolonError",
    "Timeout",
    "Token",
    "Unavailable",
    "UsageError",
    "VerificationFailed",
    "Watch",
    "aio",
    "delete",
    "get",
    "get_many",
    "lease",
    "load_env",
    "put",
    "token",
    "variables",
    "watch",
]

get = on_default_client(Client, Client.get)
get_many = on_default_client(Client, Client.get_many)
put = on_default_client(Client, Client.put)
delete = on_default_client(Client, Client.delete)
list = on_default_client(Client, Client.list)
variables = on_default_client(Client, Client.variables)
load_env = on_default_client(Client, Client.load_env)
token = on_default_client(Client, Client.token)
watch = on_default_client(Client, Client.watch)
lease = on_default_client(Client, Client.lease)
