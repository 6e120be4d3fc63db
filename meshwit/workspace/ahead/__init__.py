"""The folder of a job that outlives its submitter: send ahead, compute, deliver.

A `manifest` describes the folder as it was sent. Each leader adds what the job changes to a `change_log`, whose sets
are replicated with the job's records. A standby that takes over lays both out as a `stand_in` folder, and works there.
On `arrival`, the submitter applies the sets that its own log lacks.
"""
