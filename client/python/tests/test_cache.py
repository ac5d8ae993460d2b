"""A cached value lasts only as long as the nodes would still release it."""

import os
import signal
import sys
import unittest

import symbolon
from support import WORK, approve, eventually, fails, new_agent, shell


def report(event, seconds):
    print(f"[gone {seconds * 1000:.0f} ms after {event}] ", end="", file=sys.stderr)


class Cache(unittest.TestCase):
    def cached_client(self, permissions="", **options):
        """Returns a client for a new agent, and the path of a secret that has the value `old`."""
        folder = f"py/cache/{self._testMethodName[5:40]}"
        self.agent = new_agent(f"--read {folder}/ {permissions}")
        symbolon.put(f"{folder}/key", "old", **options)
        return symbolon.Client(identity=WORK / self.agent, cache=[folder]), f"{folder}/key"

    def is_cached(self, client, path):
        return client._session.get_cached(path, "") is not None

    def fill(self, client, path):
        # Other tests change permissions, and that empties the cache.
        eventually(lambda: client.get(path) and self.is_cached(client, path))

    def test_hits_are_not_logged_and_a_write_ends_them(self):
        client, path = self.cached_client()
        self.fill(client, path)
        self.assertEqual({client.get(path).expose() for _ in range(1000)}, {"old"})
        client.get(path, purpose="other")
        client.get(path, fresh=True, purpose="fresh")
        reads = shell(f"symbolon audit search {path} --action read -o jsonl").splitlines()
        self.assertTrue(3 <= len(reads) < 20 and "other" in reads[-2] and "fresh" in reads[-1], reads)
        self.fill(client, path)
        symbolon.put(path, "new")
        report("a write", eventually(lambda: client.get(path).expose() == "new", 10))

    def test_a_client_reads_its_own_writes(self):
        client = symbolon.Client(cache=["py/cache/own"])
        for number in range(20):
            client.put("py/cache/own/key", str(number))
            self.assertEqual(client.get("py/cache/own/key").json(), number)

    def test_a_suspension_ends_hits(self):
        client, path = self.cached_client()
        self.fill(client, path)
        shell(f"symbolon agent suspend {self.agent}")
        report("a suspension", eventually(lambda: fails(symbolon.SymbolonError, client.get, path), 10))

    def test_an_expired_approval_ends_hits(self):
        client, path = self.cached_client("--if-approved-by leads")
        uncached = symbolon.Client(identity=WORK / self.agent)
        approve(f"{self.agent} {path} --for {'1m' if os.environ.get('LONG') else '1h'}")
        self.fill(client, path)
        if not os.environ.get("LONG"):
            approve(f"{self.agent} --withdraw")
        eventually(lambda: fails(symbolon.ApprovalPending, uncached.get, path), 90)
        report("its approval", eventually(lambda: fails(symbolon.ApprovalPending, client.get, path), 10))

    def test_an_expired_version_ends_hits(self):
        client, path = self.cached_client(ttl=10)
        self.fill(client, path)
        eventually(lambda: fails(symbolon.NotFound, symbolon.get, path))
        report("its expiry", eventually(lambda: fails(symbolon.NotFound, client.get, path), 10))

    def test_a_secret_in_place_of_a_folder_is_reported(self):
        with self.assertLogs("symbolon") as logs:
            symbolon.Client(cache=["prod/stripe/key"]).get("prod/stripe/key")
        self.assertIn("only folders", str(logs.output))

    def test_a_folder_that_cannot_be_watched_is_not_cached(self):
        symbolon.put("py/cache/single/key", "old")
        client = symbolon.Client(identity=WORK / new_agent("--read py/cache/single/key"), cache=["py"])
        with self.assertLogs("symbolon") as logs:
            client.get("py/cache/single/key")
        self.assertIn("is not cached", logs.output[0])
        self.assertFalse(self.is_cached(client, "py/cache/single/key"))

    @unittest.skipUnless(os.environ.get("STOP_NODES"), "it stops the cluster that the other tests use")
    def test_without_nodes_hits_end(self):
        client, path = self.cached_client()
        self.fill(client, path)
        nodes = [int(file.read_text()) for file in (WORK / "cluster/run").iterdir()]
        try:
            for node in nodes:
                os.kill(node, signal.SIGSTOP)
            report("the nodes stopped", eventually(lambda: not self.is_cached(client, path), 60))
            self.assertRaises((symbolon.Unavailable, symbolon.Timeout), client.get, path)
        finally:
            for node in nodes:
                os.kill(node, signal.SIGCONT)
        eventually(lambda: not fails(symbolon.SymbolonError, client.get, path), 90)

    @unittest.skipUnless(os.environ.get("STOP_NODES"), "it stops the cluster that the other tests use")
    def test_without_nodes_hits_last_for_the_offline_time(self):
        plain, path = self.cached_client()
        client = symbolon.Client(identity=WORK / self.agent, cache=["py/cache/" + path.split("/")[2]], offline=600)
        self.fill(client, path)
        self.fill(plain, path)
        nodes = [int(file.read_text()) for file in (WORK / "cluster/run").iterdir()]
        try:
            for node in nodes:
                os.kill(node, signal.SIGSTOP)
            with self.assertLogs("symbolon") as logs:
                eventually(lambda: "of this outage" in str(logs.output), 90)
            self.assertFalse(self.is_cached(plain, path))
            self.assertRaises((symbolon.Unavailable, symbolon.Timeout), client.put, path, "new")
            self.assertEqual(client.get(path).expose(), "old")
        finally:
            for node in nodes:
                os.kill(node, signal.SIGCONT)
        eventually(lambda: not fails(symbolon.SymbolonError, plain.get, path), 90)
        shell(f"symbolon agent suspend {self.agent}")
        eventually(lambda: fails(symbolon.LoginNeeded, client.get, path), 60)
