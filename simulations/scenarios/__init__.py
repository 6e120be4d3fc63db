"""All scenarios, by name."""

from collections.abc import Mapping
from typing import Final

from simulations.scenario import Scenario
from simulations.scenarios.bulletin import BULLETIN
from simulations.scenarios.churn import CHURN
from simulations.scenarios.connected_jobs import CONNECTED_FAULTS, CONNECTED_SPLITS
from simulations.scenarios.convergence import CONVERGENCE
from simulations.scenarios.deaths import GOODBYE, KILLED, PULLED, PULLED_WIFI
from simulations.scenarios.directory import SCENARIOS as DIRECTORY
from simulations.scenarios.failover_costs import JOB_COSTS
from simulations.scenarios.fair_shares import FAIR_SHARES
from simulations.scenarios.false_deaths import FROZEN, LOSS_5, LOSS_20
from simulations.scenarios.forming import BUSY, JOIN_STORM, TRAFFIC, WIDE
from simulations.scenarios.partitions import HALVES, ONE_WAY, SINGLE
from simulations.scenarios.placement import PLACEMENT
from simulations.scenarios.scheduling import SCHEDULING
from simulations.scenarios.sites import SITES
from simulations.scenarios.takeovers import TAKEOVER, TAKEOVER_ONCE, TAKEOVER_PEOPLE, TAKEOVER_SPLITS
from simulations.scenarios.verification import VERIFICATION
from simulations.scenarios.worker_search import WORKER_SEARCH

SCENARIOS: Final[Mapping[str, Scenario]] = {
    scenario.name: scenario
    for scenario in (
        KILLED,
        PULLED,
        PULLED_WIFI,
        GOODBYE,
        FROZEN,
        HALVES,
        SINGLE,
        ONE_WAY,
        JOIN_STORM,
        CHURN,
        TRAFFIC,
        BUSY,
        CONVERGENCE,
        LOSS_5,
        LOSS_20,
        *DIRECTORY.values(),
        WIDE,
        *SCHEDULING,
        PLACEMENT,
        TAKEOVER,
        TAKEOVER_ONCE,
        TAKEOVER_PEOPLE,
        TAKEOVER_SPLITS,
        CONNECTED_SPLITS,
        CONNECTED_FAULTS,
        *SITES,
        *JOB_COSTS,
        BULLETIN,
        FAIR_SHARES,
        VERIFICATION,
        WORKER_SEARCH,
    )
}
"""Shorter scenarios come first."""
