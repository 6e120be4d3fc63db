"""What the plugin declares to Snakemake."""

from dataclasses import dataclass, field

from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase

# To Snakemake, the file view is a shared disk. Variables travel with a job, so secrets stay out of its command.
common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=False,
    job_deploy_sources=False,
    pass_envvar_declarations_to_cmd=False,
    auto_deploy_default_storage_provider=False,
)


@dataclass
class ExecutorSettings(ExecutorSettingsBase):
    """Each field is an option `--meshwit-NAME`."""

    requires: str = field(default="", metadata={"help": "Use only devices that meet this requirement."})
    cache: bool = field(
        default=False, metadata={"help": "Restore the result of a shell command if nothing that it read has changed."}
    )
    cache_by: str = field(
        default="", metadata={"help": "Use the cache, by `content` or by `times`. The first ignores a file's new time."}
    )
