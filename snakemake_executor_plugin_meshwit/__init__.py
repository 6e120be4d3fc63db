"""`snakemake --executor meshwit`. Snakemake finds its plugins by the names of top-level packages.

Every start of Snakemake imports this, whatever its executor, so the modules that need meshwit's client load lazily.
"""

from snakemake_executor_plugin_meshwit.executor import Executor
from snakemake_executor_plugin_meshwit.settings import ExecutorSettings, common_settings

__all__ = ["Executor", "ExecutorSettings", "common_settings"]
