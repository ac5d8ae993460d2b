"""Fills pydantic settings from the secrets in a folder. It needs the package pydantic-settings."""

import logging
from typing import Any, ClassVar

from pydantic_settings import BaseSettings, EnvSettingsSource, PydanticBaseSettingsSource, SettingsConfigDict

import symbolon


class Source(EnvSettingsSource):
    """Treats the secrets in `folder` as environment variables, and reads only those that the settings still need."""

    def __init__(self, settings_cls: type[BaseSettings], folder: str, client: symbolon.Client | None = None) -> None:
        super().__init__(settings_cls)
        self._folder = folder
        self._client = client

    def _load_env_vars(self) -> dict[str, str | None]:
        return {}

    def __call__(self) -> dict[str, Any]:
        names = self._missing_names()
        if not names:
            return {}
        client = self._client or symbolon
        paths = {self._apply_case_sensitive(name): path for name, path in client.variables(self._folder).items()}
        self._warn_about_similar_names(names, paths)
        nested = tuple(f"{name}{self.env_nested_delimiter}" for name in names if self.env_nested_delimiter)
        paths = {name: path for name, path in paths.items() if name in names or name.startswith(nested)}
        secrets = client.get_many(paths.values())
        self.env_vars = {name: secrets[path].expose() for name, path in paths.items()}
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

    def _missing_names(self) -> set[str]:
        """Returns the variables of the fields that no earlier source has filled."""
        names: set[str] = set()
        for field_name, field in self.settings_cls.model_fields.items():
            spellings = self._extract_field_info(field, field_name)
            # A dictionary may be one part of a nested model.
            if all(isinstance(self.current_state.get(key, {}), dict) for key, _, _ in spellings):
                names.update(variable for _, variable, _ in spellings)
        return names


class Settings(BaseSettings):
    """Settings whose fields come from `folder`, unless an argument, a variable or a .env file sets them.

    class Shop(Settings, folder="prod/shop"):
        stripe_key: SecretStr
    """

    # Otherwise, a validation error would quote the values.
    model_config = SettingsConfigDict(hide_input_in_errors=True)
    _symbolon_source: ClassVar[tuple[str, symbolon.Client | None] | None] = None

    def __init_subclass__(
        cls, folder: str | None = None, client: symbolon.Client | None = None, **options: Any
    ) -> None:
        super().__init_subclass__(**options)
        if folder is not None:
            cls._symbolon_source = (folder, client)

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        if cls._symbolon_source is None:
            raise symbolon.UsageError(f"{cls.__name__} has no folder", 'add folder="prod/shop" after its base class')
        return init_settings, env_settings, dotenv_settings, file_secret_settings, Source(cls, *cls._symbolon_source)
