"""Reads secrets from a Symbolon cluster, with the settings and the identity of the `symbolon` command.

    import symbolon

    stripe.api_key = symbolon.get("prod/stripe/key").expose()

Importing this package connects to nothing; the first call does. `symbolon.aio` has the same calls for asyncio.
"""

from . import aio
from ._client import Client, on_default_client
from ._resources import Lease, Watch
from ._values import Change, Metadata, Secret, Token, Version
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
    "Metadata",
    "NotFound",
    "OutcomeUnknown",
    "Secret",
    "SymbolonError",
    "Timeout",
    "Token",
    "Unavailable",
    "UsageError",
    "VerificationFailed",
    "Version",
    "Watch",
    "aio",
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
