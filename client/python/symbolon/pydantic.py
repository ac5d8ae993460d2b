"""Fills pydantic settings from the secrets in a folder. It needs the package pydantic-settings."""

import functools
import logging
import os
import re
import sys
from collections.abc import Iterable
from enum import Enum
from typing import TYPE_CHECKING, Any, ClassVar

from pydantic.fields import FieldInfo
from pydantic_settings import (
    BaseSettings,
    DotEnvSettingsSource,
    EnvSettingsSource,
    PydanticBaseSettingsSource,
    SettingsConfigDict,
)

import symbolon

from . import _requests
from ._calls import run
from ._client import _default_session
from ._env_files import Reference, Template, read_templates
from ._frames import hides_variables
from ._native import is_written_by_contributors

# The function is in another module in each version of pydantic-settings, but always known to this one.
_parse_variables = sys.modules[EnvSettingsSource.__module__].parse_env_vars

# The start of a reference, unlike the host and the port in `symbolon:8080/`.
_REFERENCE_START = re.compile(r"symbolon:(?!\d+/)[\w.-]+/")


def _is_whole_reference(value: object) -> bool:
    """Returns whether `value` is a reference with nothing after it, unlike what `${KEY}:` expands to."""
    return isinstance(value, str) and re.fullmatch(r"symbolon:(?!//)[\w./-]+(#[\w.-]+)?", value) is not None


def _content(secret: symbolon.Secret) -> Any:
    """Returns a secret's text, or its bytes if it is binary. pydantic then decides whether the field takes those."""
    value = secret.expose_bytes()
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value


def _stray_reference(name: str) -> symbolon.UsageError:
    message = f"{name} contains a reference that no variable holds"
    return symbolon.UsageError(message, "define it in the same file as the variables that it uses")


def _resolve(values: dict[str, Any], references: list[Any], client: symbolon.Client | None) -> dict[str, Any]:
    """Returns `values`, in which each `symbolon:PATH` is replaced with that secret.

    A value may also contain one of the `references`, because python-dotenv has expanded `${NAME}`.
    """
    texts = {name: value for name, value in values.items() if isinstance(value, str) and "symbolon:" in value}
    derived = [text for text in texts.values() if not _is_whole_reference(text)]
    used = {reference for reference in references if any(reference in text for text in derived)}
    # The variable that held a reference may have been redefined, as by a second .env file.
    for name, text in texts.items():
        found = _REFERENCE_START.finditer(text, 1)
        if not all(text.startswith(tuple(used), match.start()) for match in found):
            raise _stray_reference(name)
    if not used and not any(map(_requests.is_reference, texts.values())):
        return values
    call = _requests.resolve(texts | {reference: reference for reference in used}, "", None, fills_derived=True)
    secrets = run(client._session if client else _default_session(), call)
    return values | {name: secret.expose() for name, secret in secrets.items() if name in values}


def _fill(templates: dict[str, Template], client: symbolon.Client | None) -> dict[str, str]:
    """Returns the value of each template, with the secrets in place of its references."""
    if not templates:
        return {}
    for name, pieces in templates.items():
        if any(type(piece) is str and _REFERENCE_START.search(piece) for piece in pieces):
            raise _stray_reference(name)
    # An error names a reference by this label.
    labels = {
        piece: f"{name} (piece {number})" if len(pieces) > 1 else name
        for name, pieces in templates.items()
        for number, piece in enumerate(pieces, 1)
        if isinstance(piece, Reference)
    }
    call = _requests.resolve({label: piece for piece, label in labels.items()}, "", None, fills_derived=True)
    secrets = run(client._session if client else _default_session(), call)
    return {
        name: "".join(secrets[labels[piece]].expose() if isinstance(piece, Reference) else piece for piece in pieces)
        for name, pieces in templates.items()
    }


class _References(PydanticBaseSettingsSource):
    """Passes on the variables of another source, but resolves the references among those that the settings need."""

    def __init__(self, source: EnvSettingsSource, client: symbolon.Client | None) -> None:
        super().__init__(source.settings_cls)
        self._source = source
        self._client = client
        # pydantic keeps each source's result under this name.
        self.__name__ = type(source).__name__

    def get_field_value(self, field: FieldInfo, field_name: str) -> tuple[Any, str, bool]:
        return self._source.get_field_value(field, field_name)

    def __call__(self) -> dict[str, Any]:
        source, variables = self._source, self._source.env_vars
        names = _missing_names(source, self.current_state)
        # With this option, every variable of a .env file becomes a field.
        takes_all = isinstance(source, DotEnvSettingsSource) and self.config.get("extra") == "allow"
        needed = {name: value for name, value in variables.items() if takes_all or _is_needed(source, name, names)}
        prose = {source._apply_case_sensitive(name) for name in os.environ if is_written_by_contributors(name)}
        references = [
            value
            for name, value in [*variables.items(), *os.environ.items()]
            if _is_whole_reference(value) and source._apply_case_sensitive(name) not in prose
        ]
        templates = {name: pieces for name, pieces in self._read_templates().items() if name in needed}
        others = {name: value for name, value in needed.items() if name not in templates}
        source.env_vars = dict(variables) | _fill(templates, self._client) | _resolve(others, references, self._client)
        try:
            return source()
        finally:
            source.env_vars = variables

    def _read_templates(self) -> dict[str, Template]:
        source = self._source
        has_references = any("symbolon:" in str(value) for value in source.env_vars.values())
        if type(source) is not DotEnvSettingsSource or not has_references:
            return {}
        chosen = {
            variable: str(getattr(self.current_state[key], "value", self.current_state[key]))
            for field_name, field in self.settings_cls.model_fields.items()
            for key, variable, _ in source._extract_field_info(field, field_name)
            if isinstance(self.current_state.get(key), str | int | Enum)
        }
        templates = read_templates(source, chosen)
        for name, value in os.environ.items():
            key = source._apply_case_sensitive(name)
            if key in chosen and key in templates and value == source.env_vars[key] != "".join(templates[key]):
                raise symbolon.UsageError(
                    f"the path in {name} does not follow the environment, because another loader has expanded it",
                    "remove its variable from the .env file, and write a default such as symbolon:${STAGE:-dev}/key",
                )
        return templates


def _missing_names(source: EnvSettingsSource, state: dict[str, Any]) -> set[str]:
    """Returns the variables of the fields that the earlier sources have not filled in `state`."""
    names: set[str] = set()
    for field_name, field in source.settings_cls.model_fields.items():
        spellings = source._extract_field_info(field, field_name)
        # A dictionary may be one part of a nested model.
        if all(isinstance(state.get(key, {}), dict) for key, _, _ in spellings):
            names.update(variable for _, variable, _ in spellings)
    return names


def _is_needed(source: EnvSettingsSource, variable: str, names: set[str]) -> bool:
    """Returns whether `variable` is one of `names`, or a nested field of one."""
    delimiter = source.env_nested_delimiter
    return variable in names or any(variable.startswith(f"{name}{delimiter}") for name in names if delimiter)


class Source(EnvSettingsSource):
    """Treats the secrets in `folder` as environment variables, and reads only those that the settings still need."""

    def __init__(self, settings_cls: type[BaseSettings], folder: str, client: symbolon.Client | None = None) -> None:
        super().__init__(settings_cls)
        self._folder = folder
        self._client = client

    def _load_env_vars(self) -> dict[str, str | None]:
        return {}

    @hides_variables
    def __call__(self) -> dict[str, Any]:
        names = _missing_names(self, self.current_state)
        if not names:
            return {}
        client = self._client or symbolon
        paths = {self._apply_case_sensitive(name): path for name, path in client.variables(self._folder).items()}
        self._warn_about_similar_names(names, paths)
        paths = {name: path for name, path in paths.items() if _is_needed(self, name, names)}
        secrets = client.get_many(paths.values(), skip_missing=True)
        values = {name: _content(secrets[path]) for name, path in paths.items() if path in secrets}
        self.env_vars = _parse_variables(values, self.case_sensitive, self.env_ignore_empty, self.env_parse_none_str)
        try:
            return super().__call__()
        finally:
            self.env_vars = {}

    def _warn_about_similar_names(self, names: set[str], paths: dict[str, str]) -> None:
        """Names the secrets that differ from a field only in `env_prefix` or case, so that no default wins unnoticed.

        They are not read, because a secret without the prefix may be the password of another service.
        """
        if self.env_nested_delimiter:
            # The secret `db__host` belongs to the field `db`.
            paths = {name.split(self.env_nested_delimiter)[0]: path for name, path in paths.items()} | paths
        lowercase_paths = {name.lower(): path for name, path in paths.items()}
        for name in sorted(names - paths.keys()):
            for spelling in {name.lower(), name.lower().removeprefix(self.env_prefix.lower())} & lowercase_paths.keys():
                logging.getLogger("symbolon").warning(
                    "symbolon: %s looks for %s, so %s does not match; rename the secret, or give the field an alias",
                    self.settings_cls.__name__,
                    name,
                    lowercase_paths[spelling],
                )


def _source_like(environment: PydanticBaseSettingsSource, folder: str, client: symbolon.Client | None) -> Source:
    """Returns the source for `folder`. Arguments such as `_env_prefix` have reached only pydantic's `environment`."""
    secrets = Source(environment.settings_cls, folder, client)
    for option, value in vars(environment).items():
        if option == "case_sensitive" or option.startswith("env_") and option != "env_vars":
            setattr(secrets, option, value)
    return secrets


def _with_references(
    sources: Iterable[PydanticBaseSettingsSource], client: symbolon.Client | None
) -> list[PydanticBaseSettingsSource]:
    kinds = (EnvSettingsSource, DotEnvSettingsSource)
    return [
        _References(source, client) if isinstance(source, EnvSettingsSource) and type(source) in kinds else source
        for source in sources
    ]


def _complete_sources(owner: type[Settings], names_folder: bool) -> None:
    """Wraps the `settings_customise_sources` of a class, because an override may not call that of `Settings`.

    The folder is added if the class `names_folder` itself, and only rearranges pydantic's own sources. Any other
    override may omit it on purpose, as for tests.
    """
    hook = "settings_customise_sources"
    own = vars(owner).get(hook)

    def customise(cls: type[Settings], *arguments: Any, **options: Any) -> tuple[PydanticBaseSettingsSource, ...]:
        override = own.__get__(None, cls) if own else getattr(super(owner, cls), hook)
        chosen = tuple(override(*arguments, **options))
        sources = _with_references(chosen, cls._symbolon_client)
        if not cls._symbolon_folder or any(isinstance(source, Source) for source in sources):
            return tuple(sources)
        environment = next((source for source in chosen if type(source) is EnvSettingsSource), None)
        if names_folder and environment:
            return *sources, _source_like(environment, cls._symbolon_folder, cls._symbolon_client)
        if cls is owner:
            logging.getLogger("symbolon").warning(
                "symbolon: %s does not read %s, because its %s omits it", cls.__name__, cls._symbolon_folder, hook
            )
        return tuple(sources)

    setattr(owner, hook, classmethod(customise))


class Settings(BaseSettings):
    """Settings whose fields come from `folder`, unless an argument, a variable or a .env file sets them.

    In a variable or a .env file, `symbolon:PATH` stands for that secret.

    class Shop(Settings, folder="prod/shop"):
        stripe_key: SecretStr
    """

    # Otherwise, a validation error would quote the values.
    model_config = SettingsConfigDict(hide_input_in_errors=True)
    _symbolon_folder: ClassVar[str | None] = None
    _symbolon_client: ClassVar[symbolon.Client | None] = None

    if not TYPE_CHECKING:

        @hides_variables
        @functools.wraps(BaseSettings.__init__)
        def __init__(self, /, *arguments: Any, **options: Any) -> None:
            super().__init__(*arguments, **options)

    def __init_subclass__(
        cls, folder: str | None = None, client: symbolon.Client | None = None, **options: Any
    ) -> None:
        super().__init_subclass__(**options)
        if folder is not None:
            cls._symbolon_folder = folder
        if client is not None:
            cls._symbolon_client = client
        _complete_sources(cls, names_folder=folder is not None)

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        folder, client = cls._symbolon_folder, cls._symbolon_client
        if folder is None:
            raise symbolon.UsageError(f"{cls.__name__} has no folder", 'add folder="prod/shop" after its base class')
        variables = [
            _References(source, client) if isinstance(source, EnvSettingsSource) else source
            for source in (env_settings, dotenv_settings)
        ]
        return init_settings, *variables, file_secret_settings, _source_like(env_settings, folder, client)
