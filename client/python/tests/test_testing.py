"""What users need to test their own code. The fake cluster must pass the same tests as a real one."""

import asyncio
import os
import subprocess
import sys
import unittest
from unittest import mock

import symbolon
from support import WORK, eventually, fails, finish, start
from symbolon.testing import FakeCluster, RecordedCall


class RealCluster(unittest.TestCase):
    def test_versions_are_hidden_and_restored_and_metadata_changes(self):
        path = "py/contract/versions/key"
        with symbolon.watch("py/contract/versions/") as changes:
            symbolon.put("py/contract/versions-other", "unwatched")
            self.assertEqual([symbolon.put(path, "first", cas=0), symbolon.put(path, "second", ttl=3600)], [1, 2])
            self.assertRaises(symbolon.Conflict, symbolon.put, path, "third", cas=1)
            symbolon.delete(path)
            symbolon.undelete(path, [1])
            symbolon.set_metadata(path, {"owner": "ops", "tier": "1"})
            seen = [(change.kind, change.versions) for change in [next(changes) for _ in range(5)]]
        self.assertEqual(seen, [("put", [1]), ("put", [2]), ("delete", [1, 2]), ("undelete", [1]), ("metadata", [1])])
        self.assertRaises(symbolon.NotFound, symbolon.get, path)
        self.assertEqual(symbolon.get(path, version=1).expose(), "first")
        first, second = symbolon.history(path)
        self.assertEqual((first.state, first.expires, second.state), ("live", None, "hidden"))
        self.assertAlmostEqual((second.expires - second.created).total_seconds(), 3600, delta=60)
        self.assertTrue(first.author.startswith("spiffe://"))
        self.assertRaises(symbolon.UsageError, symbolon.undelete, path, [])
        symbolon.undelete(path)
        symbolon.set_metadata(path, {"tier": None})
        self.assertEqual(asyncio.run(symbolon.aio.metadata(path)), symbolon.Metadata(2, {"owner": "ops"}))
        self.assertEqual(symbolon.get(path).expose(), "second")

    def test_folders_list_deleted_and_expired_secrets_but_load_env_skips_them(self):
        folder = "py/contract/folder"
        for name, ttl in [("deleted", None), ("expired", 1), ("live", None), ("sub/key", None)]:
            symbolon.put(f"{folder}/{name}", '{"a": "part"}', ttl=ttl)
        symbolon.delete(f"{folder}/deleted")
        eventually(lambda: fails(symbolon.NotFound, symbolon.get, f"{folder}/expired"))
        self.assertEqual(symbolon.list(folder), [f"{folder}/{name}" for name in ["deleted", "expired", "live", "sub/"]])
        self.assertEqual(symbolon.list(folder, recursive=True)[-1], f"{folder}/sub/key")
        self.assertEqual(symbolon.get(f"{folder}/live#a").expose(), "part")
        with mock.patch.dict(os.environ), self.assertLogs("symbolon") as logs:
            self.assertEqual(symbolon.load_env(folder), ["LIVE"])
        self.assertTrue("folder/deleted" in str(logs.output) and "folder/expired" in str(logs.output), logs.output)

    def test_mistakes_have_their_errors(self):
        for call in [symbolon.get, symbolon.delete, symbolon.undelete, symbolon.history, symbolon.load_env]:
            self.assertRaises(symbolon.NotFound, call, "py/contract/missing")
            self.assertRaises(symbolon.UsageError, call, "Not A Path")
        self.assertRaises(symbolon.NotFound, symbolon.set_metadata, "py/contract/missing", {"a": "b"})
        self.assertRaises(symbolon.NotFound, symbolon.lease, "main/missing")
        self.assertRaises(symbolon.UsageError, symbolon.put, "py/contract/large", bytes(2**20 + 1))
        self.assertRaises(symbolon.UsageError, symbolon.put, "py/contract/eternal", "value", ttl=1e15)
        self.assertRaises(symbolon.UsageError, symbolon.get, "py/contract/missing", purpose="x" * 300)
        self.assertRaises(symbolon.UsageError, symbolon.get, "py/contract/missing", version=0)
        self.assertRaises(symbolon.UsageError, symbolon.watch, "")


class Fake(RealCluster):
    def setUp(self):
        self.cluster = FakeCluster().install()
        self.addCleanup(self.cluster.uninstall)

    def test_it_hides_the_real_cluster_also_from_a_forked_child(self):
        self.assertRaises(symbolon.NotFound, symbolon.get, "prod/db")
        source = """
            import os, symbolon.testing
            client = symbolon.Client(cache=["prod"])
            client.get("prod/db")
            with symbolon.testing.FakeCluster({"prod/db": "fake"}):
                if os.fork() == 0:
                    print(client.get("prod/db").expose())
                    os._exit(0)
                os.wait()
            print(client.get("prod/db#username").expose())"""
        self.cluster.uninstall()
        self.assertTrue(finish(start(source)).startswith("fake\nshop\n"))

    def test_failures_reach_calls_watches_and_leases(self):
        self.cluster.put("prod/key", "value")
        self.cluster.add_role("main/orders", "postgresql://user:pass@localhost:5433/shop")
        db, changes = symbolon.lease("main/orders", purpose="report"), symbolon.watch("prod/")
        fields = (db.user, db.password.expose(), db.host, db.port, db.database, db.ended)
        self.assertEqual(fields, ("user", "pass", "localhost", 5433, "shop", None))
        self.assertEqual(self.cluster.calls[0], RecordedCall("lease", "leases/main/orders", "report"))
        for error in symbolon.SymbolonError.__subclasses__():
            self.cluster.fail("prod/", error)
            self.assertRaises(error, symbolon.get, "prod/key")
            self.assertEqual(symbolon.token("crm").expose().count("."), 2)
        self.cluster.recover()
        self.assertEqual(symbolon.get("prod/key").expose(), "value")
        self.cluster.fail()
        self.assertRaises(symbolon.Denied, next, changes)
        eventually(lambda: isinstance(db.ended, symbolon.Denied))


class Mocks(unittest.TestCase):
    def test_a_test_needs_no_settings_to_construct_patch_or_use_the_fixture(self):
        (WORK / "test_user.py").write_text("""if True:
            import asyncio, pytest, symbolon
            from unittest import mock

            def test_patches():
                with mock.patch("symbolon.Client.get", return_value=symbolon.Secret("value")):
                    assert symbolon.get("prod/key").expose() == "value"
                with mock.patch("symbolon.aio.get", side_effect=symbolon.NotFound):
                    waiting = symbolon.aio.get("prod/key")
                    with pytest.raises(symbolon.NotFound, match="SY0404"):
                        asyncio.run(waiting)

            def test_fixture(fake_symbolon):
                fake_symbolon.put("prod/key", "value")
                assert symbolon.Client().get("prod/key").expose() == symbolon.get("prod/key").expose() == "value"

            def test_afterwards():
                with pytest.raises(symbolon.ConfigurationError):
                    symbolon.get("prod/key")""")
        environment = {"HOME": str(WORK / "nobody"), "PYTHONPATH": os.environ.get("PYTHONPATH", "")}
        # Only a package that pip has installed has its entry point.
        plugin = ["-p", "symbolon._pytest_plugin"] if environment["PYTHONPATH"] else []
        command = [sys.executable, "-m", "pytest", *plugin, "test_user.py"]
        result = subprocess.run(command, capture_output=True, text=True, cwd=WORK, env=environment)
        self.assertIn("3 passed", result.stdout, result.stderr)


class Parts(unittest.TestCase):
    def test_the_parts_of_one_call_come_from_one_version(self):
        writer = start("for n in range(60): symbolon.put('py/pair', f'a={n} b={n}'); print()")
        writer.stdout.readline()
        while writer.poll() is None:
            first, second = symbolon.get_many(["py/pair#a", "py/pair#b"]).values()
            self.assertEqual(first.expose(), second.expose())
        finish(writer)


class OtherProcesses(unittest.TestCase):
    def test_a_program_that_is_started_under_a_fake_refuses_the_real_cluster(self):
        source = 'print(symbolon.get("prod/db#username").expose())'
        with FakeCluster(), FakeCluster():
            self.assertIn("FakeCluster", finish(start(source), code=1))
        self.assertIn("shop", finish(start(source)))

    def test_the_first_real_call_reads_the_settings(self):
        program = start("""
            import os, symbolon.testing
            with symbolon.testing.FakeCluster({"a/b": "c"}):
                symbolon.get("a/b")
            os.environ["SYMBOLON_ENDPOINT"] = "set-later"
            symbolon.get("prod/stripe/key")""")
        self.assertIn("an address must begin", finish(program, code=1))

    def test_a_fork_server_that_was_started_under_a_fake_refuses_nothing_afterwards(self):
        source = """
            import multiprocessing, symbolon.testing
            context = multiprocessing.get_context("forkserver")
            with symbolon.testing.FakeCluster(), context.Pool(1) as pool:
                pool.apply(int)
            with context.Pool(1) as pool:
                print(pool.apply(eval, ["__import__('symbolon').list()"]))"""
        self.assertIn("prod/", finish(start(source)))

    def test_a_child_of_an_older_fork_server_refuses_it_too(self):
        source = """
            import multiprocessing, symbolon.testing
            def list_in_child():
                with multiprocessing.get_context("forkserver").Pool(1) as pool:
                    return pool.apply(eval, ["__import__('symbolon').list()"])
            print(list_in_child())
            with symbolon.testing.FakeCluster():
                list_in_child()"""
        output = finish(start(source), code=1)
        self.assertTrue("prod/" in output and "FakeCluster, which" in output, output)
