"""What the tests share. testing/third-party/sdk/setup starts the cluster, and sets the variables."""

import itertools
import os
import subprocess
import sys
import textwrap
import time
from pathlib import Path

import psycopg

WORK = Path(os.environ["WORK"])
ROUNDS = int(os.environ["ROUNDS"])
KEY = "sk_live_0123456789"
_numbers = itertools.count()


def shell(line):
    result = subprocess.run(["bash", "-ec", line], cwd=WORK, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, f"{line}: {result.stdout}{result.stderr}"
    return result.stdout


def new_agent(permissions):
    """Registers an agent, and returns its name, which is also that of its identity file in WORK."""
    name = f"python-{os.getpid()}-{next(_numbers)}"
    shell(f"""symbolon identity new spiffe://local/agent/{name} --out {name}
        symbolon agent register {name}.pub --owner ops@acme --purpose tests --expires 1d
        flock policies symbolon allow {name} {permissions} --expires 1d""")
    return name


def approve(arguments):
    shell(f'"$TYPING" "$PASSPHRASE" symbolon --identity lead approve {arguments}')


def start(source, **options):
    """Starts a Python program whose input and output are pipes."""
    command = [sys.executable, "-u", "-c", "import symbolon\n" + textwrap.dedent(source)]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    return subprocess.Popen(command, cwd=WORK, text=True, **pipes, **options)


def finish(program, code=0, seconds=120):
    try:
        output, errors = program.communicate(timeout=seconds)
    finally:
        program.kill()
    assert program.returncode == code, f"exit code {program.returncode}: {output}{errors}"
    return output + errors


def eventually(condition, seconds=30):
    """Waits until `condition()` is true, and returns how many seconds that took."""
    begin = time.monotonic()
    while not condition():
        assert time.monotonic() - begin < seconds, "the condition never held"
        time.sleep(0.01)
    return time.monotonic() - begin


def can_log_in(user):
    with psycopg.connect(os.environ["DATABASE_ADMIN"]) as connection:
        query = "SELECT count(*) FROM pg_roles WHERE rolname = %s AND rolcanlogin"
        return connection.execute(query, [user]).fetchone() == (1,)


def fails(kind, function, *arguments, **options):
    """Returns whether the call raises `kind`."""
    try:
        function(*arguments, **options)
    except kind:
        return True
    return False
