"""Finds the references in pydantic's .env files. After python-dotenv has expanded `${NAME}`, their ends are lost."""

import copy
import itertools
import os
from collections import ChainMap
from collections.abc import Mapping
from pathlib import Path

from dotenv.parser import parse_stream
from dotenv.variables import Variable, parse_variables
from pydantic_settings import DotEnvSettingsSource

from ._native import is_written_by_contributors
from ._requests import is_reference
from .errors import UsageError


class Reference(str):
    """A piece of a value that stands for a secret, such as `symbolon:prod/key`."""


class _Prose(str):
    """A piece such as a commit's title, which is never a reference."""


#: The pieces of a value, of which some may be references.
Template = list[str]


def read_templates(source: DotEnvSettingsSource, chosen: Mapping[str, str]) -> dict[str, Template]:
    """Returns the variables of `source` that are references, or are built from some.

    `chosen` has the values that earlier sources have given to fields, by the names of their variables.
    """
    paths = _paths(source)
    if not all(path.is_file() for path in paths):
        _check_expanded_paths(source, chosen)
        return {}
    files = [_assignments(path, source.env_file_encoding) for path in paths]
    environment = {name: [_piece(name, value)] for name, value in os.environ.items()}
    overrides = {name: pieces for name, pieces in environment.items() if any(pieces) or not source.env_ignore_empty}
    for name, value in chosen.items():
        overrides[name] = overrides[name if source.case_sensitive else name.upper()] = [value]
    templates: dict[str, Template] = {}
    for_paths: dict[str, Template] = {}
    for number, assignments in enumerate(files):
        # A path uses the values that the program gets, so later files take precedence too.
        later: dict[str, Template] = {}
        for name, value in itertools.chain(*files[number + 1 :]):
            later[name] = _expand(value, ChainMap(later, environment))
        above: dict[str, Template] = {}
        for name, value in assignments:
            for_paths[name] = _expand(value, ChainMap(overrides, later, for_paths), skips_empty=True)
            if is_reference(value):
                above[name] = [Reference("".join(for_paths[name]))]
            else:
                above[name] = _expand(value, ChainMap(above, environment))
        templates |= {source._apply_case_sensitive(name): pieces for name, pieces in above.items()}
    return {name: pieces for name, pieces in templates.items() if _needs_template(pieces)}


def _check_expanded_paths(source: DotEnvSettingsSource, chosen: Mapping[str, str]) -> None:
    """Fails if a path may have been built from a value that the program does not get. A pipe cannot be read again."""
    overrides = {source._apply_case_sensitive(name): value for name, value in os.environ.items()} | dict(chosen)
    variables = {name: value for name, value in source.env_vars.items() if isinstance(value, str) and value}
    references = {name: value for name, value in variables.items() if is_reference(value) and name not in chosen}
    for name, value in variables.items():
        if (overrides.get(name) or value) == value:
            continue
        for key, reference in references.items():
            if key != name and value in reference.removeprefix("symbolon:"):
                raise UsageError(
                    f"the path in {key} may have been built from the file's {name}, which is overridden",
                    f"remove {name} from the .env file, or use a regular file instead of a pipe",
                )


def _piece(name: str, value: str) -> str:
    if "symbolon:" in value and is_written_by_contributors(name):
        return _Prose(value)
    return Reference(value) if is_reference(value) else value


def _needs_template(pieces: Template) -> bool:
    return any(isinstance(piece, Reference | _Prose) for piece in pieces)


def _paths(source: DotEnvSettingsSource) -> list[Path]:
    """Returns the files that `source` has read."""
    paths: list[Path] = []

    def record(file_path: Path) -> dict[str, str]:
        paths.append(file_path)
        return {}

    # Each version of pydantic-settings searches in its own way.
    searcher = copy.copy(source)
    vars(searcher)["_read_env_file"] = record
    searcher._read_env_files()
    return paths


def _assignments(path: Path, encoding: str | None) -> list[tuple[str, str]]:
    with path.open(encoding=encoding or "utf-8") as file:
        return [(binding.key, binding.value or "") for binding in parse_stream(file) if binding.key]


def _expand(value: str, variables: Mapping[str, Template], skips_empty: bool = False) -> Template:
    """Expands `${NAME}` as python-dotenv does. With `skips_empty`, a default also replaces an empty variable."""
    pieces = []
    for atom in parse_variables(value):
        known = variables.get(atom.name) if isinstance(atom, Variable) else None
        pieces += [atom.resolve({})] if known is None or skips_empty and not any(known) else known
    return pieces
