"""Leads connections to APIs with a key to the proxy of `symbolon run`, and makes clients trust it. Many clients ignore
HTTPS_PROXY, as http.client and aiohttp do, or bring certificates of their own, as Stripe's does."""

import os
import sys


AUTHORITY = os.path.join(os.path.dirname(os.path.abspath(__file__)), "authority.pem")


def lead(proxy, sites):
    import _socket

    address, port = proxy.rsplit(":", 1)
    below = tuple(site[1:] for site in sites if site.startswith("*"))
    look_up = _socket.getaddrinfo

    def is_api(host, port):
        if isinstance(host, bytes):
            host = host.decode("ascii", "replace")
        site = "%s:%s" % (str(host).lower().rstrip("."), {"https": 443}.get(port, port))
        return site in sites or site.endswith(below)

    def getaddrinfo(host, given, *words, **named):
        if sites and is_api(host, given):
            host, given = address, int(port)
        return look_up(host, given, *words, **named)

    _socket.getaddrinfo = getaddrinfo
    return is_api


def trust(ssl):
    load = ssl.SSLContext.load_verify_locations

    def load_verify_locations(self, cafile=None, capath=None, cadata=None):
        load(self, cafile, capath, cadata)
        # Servers decide for themselves which clients they trust.
        if self.protocol != ssl.PROTOCOL_TLS_SERVER:
            load(self, AUTHORITY)

    ssl.SSLContext.load_verify_locations = load_verify_locations


def look_up_as_python_does(resolver):
    """aiohttp prefers a resolver in C, which this module cannot lead."""
    resolver.DefaultResolver = resolver.ThreadedResolver


CHANGES = {"ssl": trust, "aiohttp.resolver": look_up_as_python_does}


class Changes:
    """Changes a module once it is loaded, so that a program without it loses no time."""

    def find_spec(self, name, path=None, target=None):
        if name not in CHANGES:
            return None
        change = CHANGES.pop(name)
        from importlib.machinery import PathFinder

        spec = PathFinder.find_spec(name, path, target)
        if spec and spec.loader:
            load = spec.loader.exec_module

            def exec_module(module):
                load(module)
                change(module)

            spec.loader.exec_module = exec_module
        return spec


def next_of_this_name():
    """A user may have a module of this name as well."""
    here = os.path.dirname(os.path.abspath(__file__))
    sys.path[:] = [path for path in sys.path if os.path.abspath(path) != here]
    ours = sys.modules.pop("sitecustomize", None)
    try:
        import sitecustomize  # noqa: F401
    except ImportError:
        pass
    # Python expects one to be there.
    sys.modules.setdefault("sitecustomize", ours)


words = os.environ.get("SYMBOLON_RUN", "").split()
# A sandbox within the run may have a network and a proxy of its own.
if len(words) > 1 and os.environ.get("HTTPS_PROXY", words[0]).endswith(words[0]) and sys.version_info >= (3, 5):
    lead(words[0], frozenset(words[1:]))
    sys.meta_path.insert(0, Changes())
next_of_this_name()
