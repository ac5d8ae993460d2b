"""Identities that change or come as text, and variables that refer to secrets."""

import base64
import itertools
import os
import pickle
import tempfile
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import symbolon
from pydantic_settings import BaseSettings
from support import KEY, WORK, new_agent, shell
from symbolon.pydantic import Settings


class Identities(unittest.TestCase):
    def test_an_identity_may_be_text_and_no_error_quotes_it(self):
        text = (WORK / "example").read_text()
        for form in [text, base64.b64encode(text.encode()).decode()]:
            self.assertEqual(symbolon.Client(identity=form).get("prod/stripe/key").expose(), KEY)
            with mock.patch.dict(os.environ, SYMBOLON_IDENTITY=form):
                self.assertIn("agent/example", symbolon.Client().token("crm").subject)
        with self.assertRaises(symbolon.ConfigurationError) as caught:
            symbolon.Client(identity=text[100:])
        self.assertNotIn(text[150:170], str(caught.exception))

    def test_a_deleted_directory_matters_only_if_it_could_select_the_cluster(self):
        self.addCleanup(os.chdir, os.getcwd())
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
        client = symbolon.Client(endpoint=os.environ["ENDPOINT"], identity=WORK / "example")
        self.assertEqual(client.get("prod/stripe/key").expose(), KEY)
        self.assertRaises(symbolon.ConfigurationError, symbolon.Client)

    def test_the_functions_of_the_default_client_can_go_to_another_process(self):
        for function in [symbolon.get, symbolon.aio.get]:
            self.assertIs(pickle.loads(pickle.dumps(function)), function)

    def test_clients_follow_a_new_key_in_their_identity_file(self):
        agent = new_agent("--read py/rekey/")
        permit = f'permit(principal == Agent::"spiffe://local/agent/{agent}", action, resource in Folder::"py/rekey");'
        shell(f"""exec 9<policies; flock 9; echo '{permit}' >policies/writer.cedar; symbolon policy apply policies""")
        reader, writer, unconnected = (symbolon.Client(identity=WORK / agent) for _ in range(3))
        writer.put("py/rekey/key", "old")
        with reader.watch("py/rekey/") as changes:
            shell(f"""principal=$(symbolon --identity {agent} identity show --field principal)
                symbolon identity new spiffe://local/agent/{agent} --principal $principal --out {agent}-next
                mv {agent}-next {agent}; symbolon agent rekey {agent} {agent}-next.pub""")
            writer.put("py/rekey/key", "new")
            self.assertEqual(next(changes).versions, [2])
        self.assertEqual(unconnected.get("py/rekey/key").expose(), "new")


class References(unittest.TestCase):
    def setUp(self):
        patch = mock.patch.dict(os.environ)
        patch.start()
        self.addCleanup(patch.stop)
        self.file = WORK / f"{self._testMethodName}.env"

    def test_a_file_sets_its_literals_and_secrets_unless_the_environment_does(self):
        self.file.write_text("""PASSWORD=symbolon:prod/db#password
            URL="postgres://shop:${PASSWORD}@${DB_HOST}"
            KEPT=symbolon:prod/missing
            UNRESOLVED=symbolon:prod/stripe/key
            CLUSTER=symbolon://host""")
        os.environ.update(KEPT="mine", DB_HOST="db", UNRESOLVED="symbolon:prod/stripe/key")
        names = symbolon.load_env_file(self.file)
        expected = {"CLUSTER": "symbolon://host", "PASSWORD": "hunter2", "UNRESOLVED": KEY}
        self.assertEqual({name: os.environ[name] for name in names}, expected | {"URL": "postgres://shop:hunter2@db"})
        self.assertRaises(symbolon.NotFound, symbolon.load_env_file, self.file, override=True)
        self.assertEqual(os.environ["KEPT"], "mine")

    def test_values_that_another_loader_has_built_from_references_get_the_secrets(self):
        class Shop(Settings, folder="prod/stripe"):
            password: str
            url: str

        self.file.write_text("PASSWORD=symbolon:prod/db#password\nURL=shop:${PASSWORD}@db")
        self.assertEqual(Shop(_env_file=self.file).url, "shop:hunter2@db")
        for host in ["db", "localhost"]:
            os.environ.update(PASSWORD="symbolon:prod/db#password", URL=f"shop:symbolon:prod/db#password@{host}")
            os.environ["SCRIPT"] = script = "PASSWORD=symbolon:prod/db#password python app.py"
            self.assertRaisesRegex(symbolon.UsageError, "^URL ", symbolon.resolve_env)
            symbolon.load_env_file(self.file)
            self.assertEqual((os.environ["URL"], os.environ["SCRIPT"]), (f"shop:hunter2@{host}", script))

    def test_a_path_depends_on_the_environment_and_a_part_survives_another_loader(self):
        self.file.write_text("STAGE=missing\nKEY=symbolon:${STAGE}/stripe/key\nNAME=symbolon:prod/db#username")
        os.environ.update(STAGE="prod", NAME="symbolon:prod/db")
        symbolon.load_env_file(self.file)
        self.assertEqual((os.environ["KEY"], os.environ["NAME"]), (KEY, "shop"))
        os.environ["KEY"] = "symbolon:staging/key"
        self.assertEqual(symbolon.load_env("prod/stripe", override=False), [])

    def test_each_part_that_another_loader_has_cut_off_is_restored(self):
        self.file.write_text("A=symbolon:${STAGE}/db#user\nB=symbolon:${STAGE}/db#username\nURL=${B}@${HOST}")
        os.environ.update(STAGE="prod", HOST="db", A="symbolon:prod/db", B="symbolon:prod/db")
        os.environ["URL"] = "symbolon:prod/db@db"
        symbolon.load_env_file(self.file)
        self.assertEqual([os.environ[name] for name in ["A", "B", "URL"]], ["shop", "shop", "shop@db"])

    def test_a_reference_in_the_environment_wins_and_an_override_can_extend_a_variable(self):
        self.file.write_text("KEY=development\nLIST=${LIST}:b\nSYMBOLON_CONTEXT=other\nA=${MISSING}")
        os.environ.update(KEY="symbolon:prod/stripe/key", LIST="a")
        with self.assertLogs("symbolon") as logs:
            symbolon.load_env_file(self.file)
        self.assertTrue("SYMBOLON_CONTEXT" in str(logs.output) and "MISSING" in str(logs.output), logs.output)
        self.assertEqual((os.environ["KEY"], os.environ["LIST"]), (KEY, "a"))
        with self.assertLogs("symbolon"):
            symbolon.load_env_file(self.file, override=True)
        self.assertEqual((os.environ["KEY"], os.environ["LIST"]), ("development", "a:b"))

    def test_pydantic_keeps_the_client_of_a_base_class_and_the_prefix_of_a_call(self):
        class Shop(Settings, folder="prod/stripe"):
            key: str = "default"

        class Limited(Shop, client=symbolon.Client(identity=WORK / new_agent("--read prod/db"))):
            pass

        class Moved(Limited, folder="prod/stripe"):
            pass

        with self.assertLogs("symbolon"):
            self.assertEqual(Shop(_env_prefix="STAGE_").key, "default")
        for settings in [Limited, Moved]:
            self.assertRaises(symbolon.SymbolonError, settings)

    def test_no_frame_of_an_error_holds_the_environment(self):
        os.environ["STRIPE"] = KEY
        try:
            symbolon.Client(context="typo")
        except symbolon.ConfigurationError as error:
            frames = [frame.f_locals for frame, _ in traceback.walk_tb(error.__traceback__)]
        self.assertNotIn(KEY, repr(frames))

    def test_references_in_the_environment_are_never_taken_for_values(self):
        os.environ.update(FIRST="symbolon:prod/stripe/key", KEY="symbolon:prod/stripe/key")
        self.assertEqual(symbolon.load_env("prod/stripe", override=False), ["KEY"])
        self.assertEqual((symbolon.resolve_env(), os.environ["FIRST"]), (["FIRST"], KEY))
        for value in ["symbolon:proxy:stripe=prod/stripe/key", "symbolon:Not A Path"]:
            os.environ["FIRST"] = value
            with self.assertRaisesRegex(symbolon.UsageError, "^FIRST ") as caught:
                symbolon.resolve_env()
            self.assertNotIn(value[9:], str(caught.exception))

    def test_pydantic_resolves_the_references_of_its_fields_and_skips_deleted_secrets(self):
        symbolon.put("py/references/removed", "old")
        symbolon.delete("py/references/removed")
        self.file.write_text("API_KEY=symbolon:prod/stripe/key\nPASSWORD=symbolon:prod/missing")
        os.environ.update(PASSWORD="symbolon:prod/db#password", UNUSED="symbolon:prod/missing")

        class Shop(Settings, folder="py/references", env_file=self.file):
            api_key: str
            password: str
            removed: str = "default"

        with self.assertLogs("symbolon"):
            self.assertEqual(Shop().model_dump(), {"api_key": KEY, "password": "hunter2", "removed": "default"})

    def test_pydantic_resolves_extra_fields_and_built_values_and_takes_binary_secrets(self):
        symbolon.put("py/binary/blob", b"\xff\x01")
        self.file.write_text("OTHER=symbolon:prod/stripe/key\nLOGIN=${OTHER}:")

        class Shop(Settings, folder="py/binary", env_file=self.file, extra="allow"):
            blob: bytes
            login: str

        self.assertEqual(Shop().model_dump(), {"blob": b"\xff\x01", "login": f"{KEY}:", "other": KEY})

    def test_pydantic_resolves_a_reference_that_a_later_definition_hides(self):
        self.file.write_text("PASSWORD=symbolon:prod/db#password\nURL=db://app:${PASSWORD}@db\nPASSWORD=other")

        class Shop(Settings, folder="prod/stripe", env_file=self.file, extra="ignore"):
            url: str

        self.assertEqual(Shop().url, "db://app:hunter2@db")
        os.environ.update(URL="db://app:symbolon:prod/db#username@db", PASSWORD="resolved")
        self.assertRaisesRegex(symbolon.UsageError, "contains a reference", Shop)
        self.assertRaisesRegex(symbolon.UsageError, "^URL ", symbolon.load_env_file, self.file)

    def test_a_path_never_follows_a_value_that_the_program_does_not_get(self):
        symbolon.put("py/stripe/key", "staging")
        self.file.write_text("STAGE=prod\nAT=${STAGE}/stripe\nKEY=symbolon:${AT}/key\nHOOK=${KEY}/hook")
        local_file = self.file.with_suffix(".local")
        local_file.write_text("STAGE=py")

        class Shop(Settings, folder="prod/stripe", env_file=self.file, extra="ignore"):
            hook: str

        self.assertEqual(Shop().hook, f"{KEY}/hook")
        self.assertEqual(Shop(_env_file=[self.file, local_file]).hook, "staging/hook")
        os.environ["STAGE"] = "py"
        self.assertEqual(Shop().hook, "staging/hook")
        # Flask loads the file like this.
        os.environ.update(AT="prod/stripe", KEY="symbolon:prod/stripe/key")
        self.assertRaisesRegex(symbolon.UsageError, "path in KEY", symbolon.load_env_file, self.file)

    def test_a_path_follows_the_field_from_any_source(self):
        symbolon.put("py/stripe/key", "staging")
        self.file.write_text("KEY=symbolon:${STAGE:-prod}/stripe/key")
        base = self.file.with_suffix(".base")
        base.write_text("STAGE=py")

        class Shop(Settings, folder="prod/stripe", env_file=self.file):
            stage: str
            key: str

        keys = [Shop(**options).key for options in [{"stage": "py"}, {"_env_file": [base, self.file]}, {"stage": ""}]]
        self.assertEqual(keys, ["staging", "staging", KEY])
        os.environ.update(stage="py", KEY="symbolon:prod/stripe/key")
        self.assertRaisesRegex(symbolon.UsageError, "path in KEY", Shop)

    def test_a_later_base_class_keeps_its_constructor(self):
        class Common(BaseSettings):
            def __init__(self, **options):
                super().__init__(key="from the base", **options)

        class Shop(Settings, Common, folder="prod/stripe"):
            key: str

        self.assertEqual(Shop().key, "from the base")

    def test_a_path_from_a_pipe_does_not_follow_an_overridden_value(self):
        pipe = WORK / "stage.env"
        os.mkfifo(pipe)
        self.addCleanup(pipe.unlink)

        class Shop(Settings, folder="py/none", env_file=pipe, extra="ignore"):
            key: str

        def load():
            with ThreadPoolExecutor() as threads:
                threads.submit(pipe.write_text, "STAGE=prod\nKEY=symbolon:${STAGE}/stripe/key")
                return Shop()

        self.assertEqual(load().key, KEY)
        os.environ["STAGE"] = "py"
        self.assertRaisesRegex(symbolon.UsageError, "path in key", load)

    def test_a_file_makes_no_reference_of_a_commit_title(self):
        os.environ["CI_COMMIT_TITLE"] = title = "symbolon:prod/stripe/key"
        self.file.write_text("LABEL=for ${CI_COMMIT_TITLE}")

        class Shop(Settings, folder="prod/stripe", env_file=self.file):
            label: str

        self.assertEqual(Shop().label, f"for {title}")
        symbolon.load_env_file(self.file)
        self.assertEqual(os.environ["LABEL"], f"for {title}")
        self.assertRaisesRegex(symbolon.UsageError, "contains a reference", Shop)

    def test_a_built_value_follows_its_field_beside_text_that_resembles_a_reference(self):
        symbolon.put("py/shard2/key", "second")
        self.file.write_text("SHARD=2\nKEY=symbolon:py/shard${SHARD:-1}/key\nURL=db://symbolon:${KEY}@db")
        os.environ["SHARD"] = ""

        class Shop(Settings, folder="prod/stripe", env_file=self.file, extra="ignore", env_ignore_empty=True):
            shard: int
            url: str

        self.assertEqual(Shop().url, "db://symbolon:second@db")
        self.assertRaisesRegex(symbolon.NotFound, "shard3", Shop, shard=3)

    def test_pydantic_resolves_references_in_the_sources_that_a_class_chooses(self):
        class Shop(Settings, folder="prod/stripe"):
            password: str
            key: str = "default"

            @classmethod
            def settings_customise_sources(cls, settings_cls, env_settings, **others):
                return (env_settings,)

        class Offline(Shop, folder="prod/stripe"):
            @classmethod
            def settings_customise_sources(cls, settings_cls, **sources):
                return super().settings_customise_sources(settings_cls, **sources)[:-1]

        os.environ["PASSWORD"] = "symbolon:prod/db#password"
        self.assertEqual(Shop().model_dump(), {"password": "hunter2", "key": KEY})
        with self.assertLogs("symbolon") as logs:
            self.assertEqual(Offline(password="test").key, "default")
        self.assertIn("does not read prod/stripe", str(logs.output))

    def test_pydantic_treats_secrets_and_their_parts_like_variables(self):
        symbolon.put("py/options/limit", "null")
        self.file.write_text("PASSWORD=symbolon:prod/db#password\nLOGIN=${PASSWORD}:5432")

        class Shop(Settings, folder="py/options", env_file=self.file, env_parse_none_str="null", extra="ignore"):
            limit: int | None
            login: str

        self.assertEqual(Shop().model_dump(), {"limit": None, "login": "hunter2:5432"})

    def test_a_commit_message_is_no_reference_and_a_large_value_no_variable(self):
        os.environ.update(CI_COMMIT_TITLE="symbolon:prod/stripe/key", CI_COMMIT_MESSAGE="symbolon: fix it")
        self.assertEqual(symbolon.resolve_env(), [])
        symbolon.put("py/large/value", "x" * 200_000)
        self.assertRaises(symbolon.UsageError, symbolon.load_env, "py/large")

    def test_a_file_that_is_a_pipe_blocks_no_other_call(self):
        pipe = WORK / "pipe.env"
        os.mkfifo(pipe)
        self.addCleanup(pipe.unlink)
        with ThreadPoolExecutor() as threads:
            loading = threads.submit(symbolon.load_env_file, pipe)
            # This waits for the reader.
            with pipe.open("w") as writer:
                self.assertEqual(threads.submit(symbolon.get, "prod/stripe/key").result(timeout=60).expose(), KEY)
                writer.write("FROM_PIPE=1")
            self.assertEqual(loading.result(), ["FROM_PIPE"])

    def test_a_reference_as_a_default_is_not_taken_for_a_value(self):
        self.file.write_text("UNSET=${UNSET:-symbolon:prod/stripe/key}")
        self.assertRaises(symbolon.UsageError, symbolon.load_env_file, self.file)


class Suspensions(unittest.TestCase):
    def test_a_secret_that_a_suspension_hides_in_a_folder_is_not_missed_silently(self):
        agent = new_agent("--read py/hidden/")
        client = symbolon.Client(identity=WORK / agent)
        symbolon.put("py/hidden/a", "1")
        with client.watch("py/hidden/") as changes:
            shell(f"symbolon agent suspend {agent} py/hidden/a")
            symbolon.put("py/hidden/a", "2")
            symbolon.put("py/hidden/b", "2")
            self.assertEqual(next(changes).path, "py/hidden/b")
            with self.assertLogs("symbolon") as logs:
                self.assertEqual(client.variables("py/hidden"), {"B": "py/hidden/b"})
            self.assertIn("py/hidden/a", str(logs.output))
            shell(f"symbolon agent resume {agent}")
            symbolon.put("py/hidden/b", "3")
            with self.assertRaisesRegex(symbolon.Conflict, "suspended"):
                list(itertools.islice(changes, 2))
