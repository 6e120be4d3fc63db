"""Snakemake's own tests for executor plugins; `test_snakemake` runs them on a device. Its other suite needs S3."""

from snakemake.common import tests

from snakemake_executor_plugin_meshwit import ExecutorSettings


class TestWorkflows(tests.TestWorkflowsLocalStorageBase):
    __test__ = True

    def get_executor(self):
        return "meshwit"

    def get_executor_settings(self):
        return ExecutorSettings(requires="not home")
