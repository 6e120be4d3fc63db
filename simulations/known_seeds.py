"""Seeds that once failed, with the error that each of them showed. Tests play them first."""

from typing import Final

KNOWN_SEEDS: Final[tuple[tuple[str, int, str], ...]] = (
    ("takeover", 157, "results held by workers depended on an answer that the next leader replaced by another"),
    ("takeover", 435, "the same, with the answer to a call"),
    ("takeover", 194, "a restarted leader counted as still leading, so that no other peer could resume its job"),
    ("takeover", 228, "the same"),
    ("takeover", 2011, "the same, after it had answered a leader of a lower term"),
    ("takeover", 219, "two leaders that both ended a job while they were separated never told each other"),
    ("takeover", 12, "data that a standby had sent without an answer stayed in memory for ever"),
    ("takeover", 37, "a job that ended while its leader's disk was full was never released"),
    ("takeover", 93, "a worker separated from its leader, which was then overruled, never heard of the job's end"),
    ("takeover", 380, "a leader that woke after its job had ended opened a step that was never closed"),
    ("takeover", 20203, "an older message of a standby, which came twice, reset the count of its records"),
    ("takeover", 5028, "a disk that had been full once was never written again, and records waited for it for ever"),
    ("takeover", 5054, "the same: the outcome was not on the leader's disk"),
    ("takeover", 6055, "a worker reported results of batches that the new leader had not adopted"),
    ("takeover", 8185, "an overruled outcome counted again after all peers had restarted"),
    ("takeover", 8345, "two ends of a job, by separated leaders, both remained after all peers had restarted"),
    (
        "takeover",
        8492,
        "a peer resumed a job without asking others for their records, and tasks ran twice that must not",
    ),
    ("takeover", 1544, "after a change of leader, batches went to the pool before their step was prepared there"),
    (
        "takeover-once",
        7399730042,
        "a peer that resumed a held job ignored the records of its last leader, and tasks ran twice that must not",
    ),
    ("takeover", 7399731905, "a leader that was overruled by one that had ended the job left its steps with workers"),
    ("takeover", 1699, "a device that lacked a part of a job's history returned an outcome without it"),
    ("takeover", 443, "a peer with a part of a job's history heard of the end and never got the rest"),
    (
        "takeover",
        560,
        "a standby whose leader died before announcing it was expected to take over, so the job was not resumed",
    ),
    ("nat-jobs", 356, "a leader that learned several records at once assigned an item from a later one"),
    ("takeover-once", 93, "a new standby took over before it had any records, and tasks ran twice that must not"),
)
"""Scenario, seed, and error."""
