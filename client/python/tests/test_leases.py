"""Real drivers connect with a lease, and verify the database."""

import asyncio
import os
import signal
import ssl
import unittest

import psycopg
import symbolon
from sqlalchemy import create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine
from support import WORK, can_log_in, eventually, finish, new_agent, shell, start

COUNT = "SELECT count(*) FROM orders"


class Leases(unittest.TestCase):
    def test_the_account_works_inside_its_block_and_is_locked_afterwards(self):
        with symbolon.lease("main/orders") as db:
            self.assertIn("sslmode=verify-full", db.url().expose())
            self.assertNotIn(db.password.expose(), f"{db!r} {vars(db)} {db.url()!r}")
            with psycopg.connect(db.url().expose()) as connection:
                self.assertEqual(connection.execute(COUNT).fetchone(), (100,))
            engine = create_engine(db.url("postgresql+psycopg").expose())
            with engine.connect() as connection:
                self.assertEqual(connection.scalar(text(COUNT)), 100)
            engine.dispose()
            self.assertIsNone(db.ended)
        self.assertFalse(can_log_in(db.user))
        self.assertIn("has ended the lease", db.ended.message)
        eventually(lambda: not os.path.exists(db.ca_file))
        db.end()

    def test_a_lease_outlasts_the_exit_handlers_and_its_ca_file_ignores_the_umask(self):
        program = start(f"""
            import logging, os, psycopg
            os.umask(0o077)
            db = symbolon.lease("main/orders")
            class Database(logging.Handler):
                def close(self):
                    rows = psycopg.connect(db.url().expose()).execute("{COUNT}").fetchone()
                    print(db.user, *rows, oct(os.stat(db.ca_file).st_mode)[-3:])
            handler = Database()""")
        user, *rest = finish(program).split()
        self.assertEqual((rest, can_log_in(user)), (["100", "644"], False))

    def test_the_exit_ends_a_lease_although_a_test_has_removed_the_modules(self):
        program = start("""
            import sys
            for name in [name for name in sys.modules if name.startswith("symbolon")]:
                del sys.modules[name]
            print(symbolon.lease("main/orders").user)""")
        self.assertFalse(can_log_in(finish(program).strip()))

    def test_asyncpg_connects_under_sqlalchemy(self):
        async def main():
            async with symbolon.aio.lease("main/orders") as db:
                options = {"ssl": ssl.create_default_context(cafile=db.ca_file)}
                engine = create_async_engine(db.url("postgresql+asyncpg").expose(), connect_args=options)
                async with engine.connect() as connection:
                    self.assertEqual(await connection.scalar(text(COUNT)), 100)
                await engine.dispose()
            return db.user

        self.assertFalse(can_log_in(asyncio.run(main())))

    def test_a_suspension_ends_the_lease_and_says_so(self):
        agent = new_agent("--read leases/main/orders")
        with self.assertLogs("symbolon") as logs, symbolon.Client(identity=WORK / agent).lease("main/orders") as db:
            shell(f"symbolon agent suspend {agent}")
            eventually(lambda: db.ended and not can_log_in(db.user))
            # The program makes no call meanwhile.
            eventually(lambda: "has ended" in str(logs.output))
        self.assertIn("suspended", str(db.ended))
        self.assertNotIn("symbolon allow", db.ended.next)

    @unittest.skipUnless(os.environ.get("STOP_NODES"), "it pauses the gateway, which other tests need")
    def test_without_the_gateway_a_lease_ends_with_its_ttl_and_a_second_end_revokes(self):
        shell("SSL_CERT_FILE=ca.pem symbolon lease add main/short --like shop --for 30s --yes")
        db, short = symbolon.lease("main/orders"), symbolon.lease("main/short")
        gateway = int(os.environ["GATEWAY_PROCESS"])
        os.kill(gateway, signal.SIGSTOP)
        try:
            self.assertRaises(symbolon.Unavailable, db.end)
            eventually(lambda: short.ended, 180)
        finally:
            os.kill(gateway, signal.SIGCONT)
        db.end()
        self.assertFalse(can_log_in(db.user))
