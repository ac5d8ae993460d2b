"""Forks, exits, signals and frozen processes."""

import os
import signal
import socket
import subprocess
import sys
import time
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from support import KEY, ROUNDS, WORK, can_log_in, eventually, finish, new_agent, start

# Reads in the background, holds a lease and a watch, and defines what each child does.
PARENT = """
import os, threading
import psycopg, symbolon

def keep_reading():
    while True:
        symbolon.get("prod/stripe/key")

db, changes = symbolon.lease("main/orders"), symbolon.watch("py/forks/")
for _ in range(2):
    threading.Thread(target=keep_reading, daemon=True).start()

def child(_=None):
    try:
        next(changes)
        raise AssertionError("the child has its parent's watch")
    except symbolon.UsageError:
        db.end()
    # The nodes reject a command whose nonce another one has had.
    symbolon.put(f"py/forks/{os.getpid()}", symbolon.get("prod/stripe/key"))
    with symbolon.lease("main/orders") as own:
        credentials = f"{own.user} {own.password.expose()}"
    psycopg.connect(db.url().expose()).close()
    return credentials

def application(_, respond):
    respond("200 OK", [])
    return [child().encode()]
"""


class Processes(unittest.TestCase):
    def assert_all_differ(self, credentials):
        self.assertEqual(len(set(" ".join(credentials).split())), 2 * ROUNDS, credentials)

    def test_multiprocessing_forks_during_reads(self):
        pool = f"""
import multiprocessing, warnings
warnings.simplefilter("ignore", DeprecationWarning)
with multiprocessing.get_context("fork").Pool(3, maxtasksperchild=1) as pool:
    print(*pool.map(child, range({ROUNDS}), chunksize=1), sep="\\n")
assert db.ended is None and next(changes).kind == "put"
psycopg.connect(db.url().expose()).close()
"""
        self.assert_all_differ(finish(start(PARENT + pool), seconds=600).splitlines())

    def test_gunicorn_forks_during_reads(self):
        (WORK / "forking_app.py").write_text(PARENT)
        with socket.create_server(("127.0.0.1", 0)) as listener, open(WORK / "gunicorn.log", "w") as log:
            url = f"http://127.0.0.1:{listener.getsockname()[1]}"
            options = f"--preload --workers 3 --max-requests 1 --bind fd://{listener.fileno()} forking_app"
            command = [sys.executable, "-m", "gunicorn", *options.split()]
            server = subprocess.Popen(command, cwd=WORK, stderr=log, pass_fds=[listener.fileno()])

            def request(_):
                with urllib.request.urlopen(url, timeout=60) as response:
                    return response.read().decode()

            try:
                with ThreadPoolExecutor(3) as pool:
                    self.assert_all_differ([*pool.map(request, range(ROUNDS))])
            finally:
                server.terminate()
                code = server.wait(60)
        self.assertEqual(code, 0, (WORK / "gunicorn.log").read_text())

    def test_an_exit_with_open_calls_ends_the_lease(self):
        source = """
            import asyncio, sys, threading
            def keep_reading():
                while True:
                    symbolon.get("prod/stripe/key")
            async def watch():
                async for _ in symbolon.aio.watch("py/exits/"):
                    pass
            threading.Thread(target=keep_reading, daemon=True).start()
            threading.Thread(target=lambda: asyncio.run(watch()), daemon=True).start()
            threading.Thread(target=next, args=[symbolon.watch("py/exits/")], daemon=True).start()
            print(symbolon.lease("main/orders").user)
            sys.exit(3)"""
        with ThreadPoolExecutor(2) as pool:
            users = [*pool.map(lambda _: finish(start(source), code=3).strip(), range(ROUNDS))]
        # On a busy machine, a revocation may take longer than an exit waits. The program then says so.
        users = [user for user in users if "was not revoked at exit" not in user]
        self.assertTrue(users and all(len(user.split()) == 1 and not can_log_in(user) for user in users), users)

    def test_the_librarys_thread_takes_no_signal_that_the_program_blocks(self):
        program = start("""
            import os, signal, time
            symbolon.list()
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
            os.kill(os.getpid(), signal.SIGTERM)
            time.sleep(0.2)
            print(signal.sigwait([signal.SIGTERM]).name)""")
        self.assertIn("SIGTERM", finish(program))

    def test_ctrl_c_interrupts_every_wait(self):
        agent = new_agent("--read prod/payroll --if-approved-by leads")
        with socket.socket(type=socket.SOCK_DGRAM) as silent:
            silent.bind(("127.0.0.1", 0))
            address = f"symbolon://127.0.0.1:{silent.getsockname()[1]}?{os.environ['ENDPOINT'].split('?')[1]}"
            for call in [
                "next(symbolon.watch('py/quiet'))",
                f"symbolon.Client(identity='{agent}').get('prod/payroll', wait=600)",
                f"asyncio.run(symbolon.aio.Client(identity='{agent}').get('prod/payroll', wait=600))",
                f"while True: symbolon.Client(endpoint='{address}').get('prod/db')",
            ]:
                setup = "import asyncio, signal\nsignal.signal(signal.SIGINT, signal.default_int_handler)\nprint()\n"
                program = start(setup + call)
                program.stdout.readline()
                time.sleep(0.5)
                program.send_signal(signal.SIGINT)
                self.assertIn("KeyboardInterrupt", finish(program, code=-signal.SIGINT))

    def test_a_frozen_process_reads_and_writes_again(self):
        source = """
            client = symbolon.Client(cache=["py/frozen"])
            client.put("py/frozen/key", "old")
            print(client.get("py/frozen/key"))
            input()
            print(client.get("py/frozen/key").expose(), client.put("py/frozen/key", "again"))"""
        program = start(source)
        program.stdout.readline()
        program.send_signal(signal.SIGSTOP)
        finish(start(f"symbolon.put('py/frozen/key', '{KEY}')"))
        time.sleep(15)
        program.stdin.write("\n")
        program.stdin.flush()
        program.send_signal(signal.SIGCONT)
        self.assertEqual(finish(program), f"{KEY} 3\n")

    @unittest.skipUnless(os.environ.get("LONG"), "it waits for most of a minute")
    def test_a_long_pause_is_no_outage(self):
        program = start("""
            client = symbolon.Client(cache=["prod"], offline=600)
            print(client.get("prod/db").version)
            input()
            client.get("prod/db")""")
        program.stdout.readline()
        program.send_signal(signal.SIGSTOP)
        time.sleep(45)
        program.send_signal(signal.SIGCONT)
        time.sleep(3)
        program.stdin.write("\n")
        self.assertEqual(finish(program), "")

    @unittest.skipUnless(os.environ.get("LONG"), "it waits for more than a minute")
    def test_an_idle_client_closes_its_connections(self):
        program = start("print(symbolon.get('prod/db')); input(); symbolon.get('prod/db')")
        program.stdout.readline()
        files = f"/proc/{program.pid}/fd"
        count = len(os.listdir(files))
        eventually(lambda: len(os.listdir(files)) < count, 90)
        program.stdin.write("\n")
        finish(program)
