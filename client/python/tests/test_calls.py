"""The calls of the blocking and the async client, and their errors."""

import asyncio
import base64
import copy
import json
import logging
import os
import pickle
import re
import subprocess
import sys
import threading
import traceback
import unittest
from datetime import timedelta
from pathlib import Path
from unittest import mock

import symbolon
from pydantic import BaseModel, SecretStr, ValidationError
from support import KEY, WORK, approve, eventually, fails, finish, new_agent, shell, start
from symbolon.pydantic import Settings


class Calls(unittest.TestCase):
    def test_secrets_are_written_read_listed_and_deleted(self):
        self.assertEqual(symbolon.put("py/calls/a", "é", cas=0), 1)
        self.assertEqual(symbolon.put("py/calls/a", b"\xff\0"), 2)
        symbolon.put("py/calls/sub/b", symbolon.get("prod/db"), purpose="copy")
        self.assertEqual(symbolon.get("py/calls/a", version=1).expose(), "é")
        secrets = symbolon.get_many(["py/calls/a", "py/calls/sub/b#password"])
        self.assertEqual([secret.expose_bytes() for secret in secrets.values()], [b"\xff\0", b"hunter2"])
        self.assertEqual(symbolon.get("py/calls/sub/b").json()["username"], "shop")
        self.assertEqual(symbolon.list("py/calls/"), ["py/calls/a", "py/calls/sub/"])
        self.assertEqual(symbolon.list("py/calls", recursive=True), ["py/calls/a", "py/calls/sub/b"])
        symbolon.delete("py/calls/a")
        self.assertRaises(symbolon.NotFound, symbolon.get, "py/calls/a")
        symbolon.put("py/calls/short", "x", ttl=timedelta(seconds=1))
        eventually(lambda: fails(symbolon.NotFound, symbolon.get, "py/calls/short"))

    def test_load_env_sets_all_variables_or_none(self):
        symbolon.put("py/env/database_url", "new")
        symbolon.put("py/env/http_proxy-", "proxy")
        with mock.patch.dict(os.environ, DATABASE_URL="old"):
            os.environ.pop("http_proxy", None)
            self.assertEqual(symbolon.load_env("py/env", override=False), ["http_proxy"])
            symbolon.put("py/env/zero", b"a\0b")
            self.assertRaisesRegex(symbolon.UsageError, "zero byte", symbolon.load_env, "py/env")
            self.assertEqual(os.environ["DATABASE_URL"], "old")
            symbolon.put("py/env/zero", "0")
            symbolon.put("py/env/ld_preload", "other.so")
            with self.assertLogs("symbolon"):
                self.assertNotIn("LD_PRELOAD", symbolon.load_env("py/env"))
            self.assertEqual(os.environ["DATABASE_URL"], "new")

    def test_nothing_shows_a_value(self):
        key = symbolon.get("prod/stripe/key")
        with self.assertLogs() as logs:
            logging.warning("%s %r", key, [key])
        self.assertRegex(logs.output[0], r"<Secret prod/stripe/key v1 #\S+> \[<Secret prod/stripe/key v1>]")
        self.assertRegex(json.dumps(copy.deepcopy(key), default=str), r'^"<Secret prod/stripe/key v1 #\S+>"$')
        # A library that takes the label for the key fails, or else gets something that nobody can guess.
        self.assertRaisesRegex(symbolon.UsageError, r"expose\(\)", str(str(key)).encode)
        self.assertNotEqual(str(key), str(key))
        self.assertIs(type(pickle.loads(pickle.dumps(str(key)))), str)
        for use in [lambda: f"Bearer {key}", lambda: "Bearer " + key, lambda: pickle.dumps(key)]:
            self.assertRaisesRegex(symbolon.UsageError, r"expose\(\)", use)

    def test_no_frame_of_an_error_holds_a_value(self):
        symbolon.put("py/frames/key", KEY)
        symbolon.put("py/frames/store", b"a\0b")
        identity = (WORK / "example").read_text()

        class Shop(Settings, folder="py/frames"):
            key: list[str]

        for mistake in [
            lambda: symbolon.load_env("py/frames"),
            lambda: symbolon.put("py/frames/key", KEY, cas=0),
            lambda: asyncio.run(symbolon.aio.put("py/frames/key", KEY, cas=0)),
            lambda: symbolon.Client(identity=identity, endpoint="mistyped"),
            Shop,
        ]:
            try:
                mistake()
            except (symbolon.SymbolonError, ValueError) as error:
                frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
            variables = repr([dict(frame.f_locals) for frame in frames if frame.f_code.co_filename != __file__])
            self.assertTrue(KEY not in variables and identity.splitlines()[-2] not in variables, variables)

    def test_two_readers_of_a_watch_get_different_changes(self):
        async def main():
            async with symbolon.aio.watch("py/readers/") as changes:
                readers = asyncio.gather(anext(changes), anext(changes))
                for name in "ab":
                    await symbolon.aio.put(f"py/readers/{name}", "1")
                return sorted(change.path for change in await readers)

        self.assertEqual(asyncio.run(main()), ["py/readers/a", "py/readers/b"])

    def test_each_mistake_has_its_error_and_a_next_step(self):
        symbolon.put("py/binary", b"\xff" + KEY.encode())
        binary, stranger = symbolon.get("py/binary"), symbolon.Client(identity=WORK / new_agent("--read other/"))
        for kind, advice, mistake in [
            (symbolon.UsageError, "prod/shop/api_key", lambda: symbolon.get("Prod/" + KEY)),
            (symbolon.UsageError, "pass a str", lambda: symbolon.get(None)),
            (symbolon.UsageError, "valid Unicode", lambda: symbolon.get("\ud800")),
            (symbolon.UsageError, "list of str", lambda: symbolon.get_many("prod/db")),
            (symbolon.UsageError, "not negative", lambda: symbolon.get("prod/db", version=-1)),
            (symbolon.UsageError, "seconds", lambda: symbolon.get("prod/db", wait="10m")),
            (symbolon.UsageError, "seconds", lambda: symbolon.get("prod/db", wait=float("inf"))),
            (symbolon.UsageError, "bytes", lambda: symbolon.put("py/a", {"key": KEY})),
            (symbolon.UsageError, "leave it out", lambda: symbolon.put("py/a", KEY, ttl=0)),
            (symbolon.UsageError, "keep only its key", lambda: symbolon.put("py/a", KEY * 100_000)),
            (symbolon.UsageError, "expose_bytes", binary.expose),
            (symbolon.UsageError, "expose", binary.json),
            (symbolon.UsageError, "lease roles", lambda: symbolon.lease("orders")),
            (symbolon.NotFound, "symbolon history", lambda: symbolon.get("py/missing")),
            (symbolon.NotFound, "username", lambda: symbolon.get("prod/db#pasword")),
            (symbolon.Conflict, "symbolon", lambda: symbolon.put("py/binary", KEY, cas=0)),
            (symbolon.Denied, "symbolon", lambda: stranger.get("prod/db")),
            (symbolon.ConfigurationError, "own identity", lambda: symbolon.Client(identity=WORK / "lead")),
            (symbolon.ConfigurationError, "", lambda: symbolon.Client(context="missing")),
        ]:
            with self.subTest(advice), self.assertRaises(kind) as caught:
                mistake()
            error = pickle.loads(pickle.dumps(caught.exception))
            self.assertIs(type(error), kind)
            self.assertRegex(error.code, r"^SY\d{4}$")
            self.assertTrue(error.next and advice in error.next, error)
            self.assertIsNone(caught.exception.__context__)
            self.assertNotIn(KEY, "".join(traceback.format_exception(caught.exception)))

    def test_missing_settings_fail_at_the_first_call_and_not_at_the_import(self):
        environment = {"HOME": "/nonexistent", "PYTHONPATH": os.environ.get("PYTHONPATH", "")}
        output = finish(start("print('imported'); symbolon.get('prod/db')", env=environment), code=1)
        self.assertRegex(output, r"(?s)imported.*ConfigurationError: no cluster is configured.*next +symbolon dev")
        output = finish(start("symbolon.get('prod/db')", env=environment | {"SYMBOLON_RUN": "1"}), code=1)
        self.assertIn("inside symbolon run --proxy", output)

    def test_a_pod_and_a_ci_job_need_only_the_address(self):
        base = {"HOME": "/nonexistent", "SYMBOLON_ENDPOINT": os.environ["ENDPOINT"]}
        base["PYTHONPATH"] = os.environ.get("PYTHONPATH", "")
        job = {f"SYMBOLON_TOKEN_{node}": (WORK / f"pod/node-{node}").read_text() for node in [1, 2, 3]}
        for tokens in [{"SYMBOLON_TOKENS": str(WORK / "pod")}, job]:
            source = """
                import os, warnings
                # Every fork of a process with threads causes this warning.
                warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)
                symbolon.get("prod/shop/stripe_key")
                if os.fork() == 0:
                    print(symbolon.get("prod/shop/stripe_key").expose())
                else:
                    os.wait()"""
            self.assertEqual(finish(start(source, env=base | tokens)), KEY + "\n")

    def test_a_token_command_runs_in_a_program_that_ignores_its_children(self):
        source = """
            import os, signal
            signal.signal(signal.SIGCHLD, signal.SIG_IGN)
            os.environ.update(HOME="/nonexistent", XDG_CONFIG_HOME="", SYMBOLON_ENDPOINT=os.environ["ENDPOINT"])
            os.environ["SYMBOLON_TOKEN_COMMAND"] = "echo invalid"
            symbolon.get("prod/db")"""
        # The nodes have got the command's output.
        self.assertIn("LoginNeeded", finish(start(source), code=1))

    def test_a_call_waits_for_its_approval(self):
        agent = new_agent("--read prod/payroll --read prod/db --if-approved-by leads")
        client = symbolon.Client(identity=WORK / agent)
        with self.assertRaisesRegex(symbolon.ApprovalPending, "option wait"):
            client.get("prod/payroll", wait=0)
        secrets = {}

        def read():
            secrets.update(client.get_many(["prod/payroll", "prod/db"], purpose="INC-42", wait=60))

        with self.assertLogs("symbolon") as logs:
            reader = threading.Thread(target=read)
            reader.start()
            eventually(lambda: logs.output)
            approve(agent)
            reader.join()
        self.assertEqual(secrets["prod/payroll"].expose(), "42")

    def test_a_token_names_its_holder(self):
        token = symbolon.Client(identity=WORK / "example").token("crm")
        claims = json.loads(base64.urlsafe_b64decode(token.expose().split(".")[1] + "=="))
        self.assertEqual((claims["sub"], claims["exp"]), (token.subject, token.expires.timestamp()))
        self.assertEqual(repr(token), "<Token tokens/crm>")

    def test_a_watch_reports_changes_until_it_is_closed(self):
        with symbolon.watch("py/watched/") as changes:
            shell("printf 1 | symbolon put py/watched/a -; symbolon delete py/watched/a --all")
            seen = [(change.path, change.kind, change.versions) for change in [next(changes), next(changes)]]
            threading.Timer(0.2, changes.close).start()
            self.assertEqual([*changes], [])
        self.assertEqual(seen, [("py/watched/a", "put", [1]), ("py/watched/a", "delete", [1])])

    def test_async_calls_run_concurrently_and_cancelling_loses_no_change(self):
        async def main():
            secrets = await asyncio.gather(*[symbolon.aio.get("prod/stripe/key") for _ in range(300)])
            self.assertEqual({secret.expose() for secret in secrets}, {KEY})
            async with symbolon.aio.watch("py/async") as changes:
                writes = asyncio.gather(*[symbolon.aio.put("py/async", "x") for _ in range(20)])
                versions = []
                while len(versions) < 20:
                    attempt = asyncio.ensure_future(anext(changes))
                    await asyncio.sleep(0.001)
                    if not attempt.cancel():
                        versions += attempt.result().versions
                self.assertEqual(versions, sorted(await writes))

        open_files = len(os.listdir("/proc/self/fd"))
        asyncio.run(asyncio.wait_for(main(), 120))
        for _ in range(30):
            asyncio.run(symbolon.aio.get("prod/db"))
        self.assertLess(len(os.listdir("/proc/self/fd")), open_files + 20)

    def test_other_greenlets_run_during_a_call(self):
        source = """
            from gevent import monkey, spawn
            monkey.patch_all()
            changes = symbolon.watch("py/gevent")
            waiting = spawn(next, changes)
            spawn(symbolon.put, "py/gevent", "x").get()
            print(waiting.get().kind)"""
        self.assertEqual(finish(start(source)), "put\n")

    def test_pydantic_reads_only_the_fields_that_nothing_else_sets(self):
        for name, value in {"api_key": KEY, "port": KEY, "db__host": "db", "tags": '["a"]', "unused": "x"}.items():
            symbolon.put(f"py/settings/{name}", value)

        class Database(BaseModel):
            host: str

        class Shop(Settings, folder="py/settings", env_nested_delimiter="__"):
            api_key: SecretStr
            port: int
            tags: list[str]
            db: Database

        with mock.patch.dict(os.environ, PORT="80"):
            shop = Shop()
        self.assertEqual((shop.api_key.get_secret_value(), shop.port, shop.tags, shop.db.host), (KEY, 80, ["a"], "db"))
        reads = shell("symbolon audit search py/settings --action read")
        self.assertTrue("api_key" in reads and "unused" not in reads and "settings/port" not in reads, reads)
        with self.assertRaises(ValidationError) as caught:
            Shop()
        self.assertNotIn(KEY, str(caught.exception))

    def test_the_examples_in_the_manual_run_and_have_the_right_types(self):
        root = Path(os.environ["ROOT"])
        pages = (root / "README.md").read_text() + (root / "docs/sdk/python.md").read_text()
        example = WORK / "python_example.py"
        example.write_text("\n".join(re.findall(r"(?s)```python\n(.*?)```", pages)))
        program = start(example.read_text(), env=os.environ | {"SYMBOLON_IDENTITY": "example"})
        self.assertNotIn(KEY, finish(program))
        command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir=/dev/null", example]
        result = subprocess.run(command, capture_output=True, text=True, cwd=WORK)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
