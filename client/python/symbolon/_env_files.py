"""Finds the references in pydantic's .env files. After python-dotenv has expanded `${NAME}`, their ends are lost."""

import copy
import os
from collections import ChainMap
from collections.abc import Mapping
from pathlib import Path

from dotenv.parser import parse_stream
from dotenv.variables import Variable, parse_variables
from pydantic_settings import DotEnvSettingsSource

from ._requests import is_reference


class Reference(str):
    """A piece of a value that stands for a secret, such as `symbolon:prod/key`."""


#: The pieces of a value, of which some may be references.
Template = list[str]


def read_templates(source: DotEnvSettingsSource) -> dict[str, Template]:
    """Returns the variables of `source` that are references, or are built from some."""
    files = [_assignments(path, source.env_file_encoding) for path in _paths(source)]
    environment = {name: [Reference(value) if is_reference(value) else value] for name, value in os.environ.items()}
    # A path uses the values that the program gets, so the environment and later files take precedence.
    overrides = dict(environment)
    templates: dict[str, Template] = {}
    for assignments in reversed(files):
        above: dict[str, Template] = {}
        for_paths: dict[str, Template] = {}
        for name, value in assignments:
            for_paths[name] = _expand(value, ChainMap(overrides, for_paths))
            if is_reference(value):
                above[name] = [Reference("".join(for_paths[name]))]
            else:
                above[name] = _expand(value, ChainMap(above, environment))
        overrides = for_paths | overrides
        templates = {source._apply_case_sensitive(name): pieces for name, pieces in above.items()} | templates
    return {name: pieces for name, pieces in templates.items() if any(isinstance(one, Reference) for one in pieces)}


def _paths(source: DotEnvSettingsSource) -> list[Path]:
    """Returns the files that `source` has read, or none if one is a pipe, which cannot be read again."""
    paths: list[Path] = []

    def record(file_path: Path) -> dict[str, str]:
        paths.append(file_path)
        return {}

    # Each version of pydantic-settings searches in its own way.
    searcher = copy.copy(source)
    vars(searcher)["_read_env_file"] = record
    searcher._read_env_files()
    return paths if all(path.is_file() for path in paths) else []


def _assignments(path: Path, encoding: str | None) -> list[tuple[str, str]]:
    with path.open(encoding=encoding or "utf-8") as file:
        return [(binding.key, binding.value or "") for binding in parse_stream(file) if binding.key]


def _expand(value: str, variables: Mapping[str, Template]) -> Template:
    pieces = []
    for atom in parse_variables(value):
        pieces += variables[atom.name] if isinstance(atom, Variable) and atom.name in variables else [atom.resolve({})]
    return pieces
