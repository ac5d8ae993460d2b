"""The package inside frameworks that fork, patch or configure Python in their own ways."""

import asyncio
import os
import socket
import subprocess
import sys
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import symbolon
from pydantic import AliasChoices, BaseModel, Field
from support import KEY, WORK, eventually, finish, start
from symbolon.pydantic import Settings

needs_frameworks = unittest.skipUnless(os.environ.get("LONG"), "only `make demo-sdk` installs this framework")


def count_open_files():
    return len(os.listdir("/proc/self/fd"))


class Frameworks(unittest.TestCase):
    def test_a_client_for_each_request_leaves_no_files_open(self):
        limit = count_open_files() + 10
        for _ in range(20):
            symbolon.Client().get("prod/db")
        eventually(lambda: count_open_files() < limit)

    def test_closed_clients_leave_no_files_open_and_can_connect_again(self):
        async def use_async_client():
            async with symbolon.aio.Client() as client:
                await client.get("prod/db")
            return client

        limit, clients = count_open_files() + 10, []
        for _ in range(12):
            with symbolon.Client(cache=["prod"]) as client:
                client.get("prod/db")
            clients += [client, asyncio.run(use_async_client())]
        eventually(lambda: count_open_files() < limit)
        self.assertEqual(clients[0].get("prod/stripe/key").expose(), KEY)

    def test_pydantic_follows_prefixes_aliases_and_case_and_names_near_misses(self):
        for name in ["api_key", "token", "shop_token", "shop_db__mykey"]:
            symbolon.put(f"py/names/{name}", name)

        class Database(BaseModel):
            key: str = Field(alias="MyKey")

        class Prefixed(Settings, folder="py/names", env_prefix="SHOP_", env_nested_delimiter="__"):
            api_key: str = "default"
            token: str
            other: str = Field(validation_alias=AliasChoices("MISSING", "API_KEY"))
            db: Database

        class CaseSensitive(Settings, folder="py/names", case_sensitive=True):
            api_key: str = "default"
            TOKEN: str

        prefixed = {"token": "shop_token", "other": "api_key", "db": {"key": "shop_db__mykey"}}
        for settings, expected in [(Prefixed, prefixed), (CaseSensitive, {"TOKEN": "token"})]:
            with self.assertLogs("symbolon") as logs:
                self.assertEqual(settings().model_dump(), expected | {"api_key": "default"})
            self.assertEqual(len(logs.output), 1, logs.output)
            self.assertIn("py/names/api_key does not match", logs.output[0])

    def test_pydantic_names_near_misses_of_nested_fields(self):
        symbolon.put("py/nested/db__host", "db")
        for options in [{"env_prefix": "SHOP_"}, {"case_sensitive": True}]:

            class Shop(Settings, folder="py/nested", env_nested_delimiter="__", **options):
                db: dict = {}

            with self.assertLogs("symbolon") as logs:
                self.assertEqual(Shop().db, {})
            self.assertIn("py/nested/db__host does not match", logs.output[0])

    def test_a_read_that_overlaps_with_a_write_leaves_no_old_value_in_the_cache(self):
        client, path = symbolon.Client(cache=["py/overlap"]), "py/overlap/key"
        client.put(path, "first")
        with ThreadPoolExecutor(4) as pool:
            for _ in range(10):
                reads = [pool.submit(client.get, path, fresh=True) for _ in range(8)]
                version = client.put(path, "next")
                self.assertTrue(all(read.result().version <= version for read in reads))
                self.assertEqual(client.get(path).version, version)

    @needs_frameworks
    def test_eventlet_runs_other_threads_during_a_call(self):
        source = """
            import eventlet
            eventlet.monkey_patch()
            waiting = eventlet.spawn(next, symbolon.watch("py/eventlet"))
            eventlet.spawn(symbolon.put, "py/eventlet", "x").wait()
            print(waiting.wait().kind)"""
        self.assertRegex(finish(start(source)), "^put\n")

    @needs_frameworks
    def test_uvloop_runs_one_loop_after_another(self):
        source = "import uvloop\nfor _ in range(3): print(uvloop.run(symbolon.aio.get('prod/stripe/key')).expose())"
        self.assertEqual(finish(start(source)).split(), [KEY] * 3)

    @needs_frameworks
    def test_uwsgi_forks_with_some_or_none_of_pythons_hooks(self):
        (WORK / "uwsgi_app.py").write_text("""
import symbolon
symbolon.get("prod/db")
def application(_, respond):
    respond("200 OK", [])
    return [symbolon.get("prod/stripe/key").expose_bytes()]
""")
        uwsgi = [sys.executable, Path(sys.executable).with_name("uwsgi")]
        for option in ["--enable-threads", "--py-call-osafterfork", "--py-call-uwsgi-fork-hooks", "--lazy-apps"]:
            with self.subTest(option), socket.create_server(("127.0.0.1", 0)) as listener:
                options = f"--master --die-on-term --workers 3 --module uwsgi_app --http-socket fd://{listener.fileno()}"
                url = f"http://127.0.0.1:{listener.getsockname()[1]}"
                command = [*uwsgi, *options.split(), option]
                pipes = dict.fromkeys(["stdout", "stderr"], subprocess.PIPE)
                server = subprocess.Popen(command, cwd=WORK, text=True, pass_fds=[listener.fileno()], **pipes)
                try:
                    for _ in range(20):
                        with urllib.request.urlopen(url, timeout=60) as page:
                            self.assertEqual(page.read().decode(), KEY)
                finally:
                    server.terminate()
                    log = finish(server)
                self.assertNotIn("symbolon/_calls.py", log)

    @needs_frameworks
    def test_celery_forks_a_worker_for_each_task(self):
        source = """
            import celery, tempfile
            queue = tempfile.mkdtemp(dir=".")
            app = celery.Celery(broker="filesystem://")
            app.conf.broker_transport_options = {"data_folder_in": queue, "data_folder_out": queue}
            @app.task(name="copy")
            def copy():
                symbolon.put("py/celery", symbolon.get("prod/stripe/key"))
            symbolon.get("prod/db")
            for _ in range(6):
                copy.delay()
            app.worker_main("worker --concurrency 2 --max-tasks-per-child 1".split())"""
        symbolon.put("py/celery", "first")
        worker = start(source)
        try:
            eventually(lambda: symbolon.get("py/celery").version == 7, 120)
        finally:
            worker.terminate()
            self.assertNotIn("Traceback", finish(worker))
