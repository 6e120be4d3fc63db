"""The Grid controller: runs one call over many items, on all eligible peers."""

from meshwit.lang import control
from meshwit.lang.control import Control
from meshwit.lang.hints.controller_hints import Hints
from meshwit.lang.offer import Gives
from meshwit.plugins.annotations import Arrow, Each
from meshwit.plugins.controller import Controller, composite
from meshwit.plugins.variables.controller import Options
from meshwit.plugins.variables.options import ProcessingOptions

DEFAULTS = ProcessingOptions()


_HINTS = Hints(synonyms={"Grid.ForEach": "for map select pmap parallelmap"})


class Grid(Controller):
    """Work distributed over the mesh."""

    script_hints = _HINTS

    @composite(leader=True)
    def ForEach(self, each: Each, arrow: Arrow, options: Options = DEFAULTS) -> Control:
        """Applies a call to every item, on all peers that can run it. Returns the results in the order of the items."""
        return (yield control.Spread(arrow, each, options, takes_lazy=True))

    @composite(leader=True, gives=Gives.ITEM)
    def Sum(self, each: Each, arrow: Arrow, options: Options = DEFAULTS) -> Control:
        """Applies a call to every item like `Grid.ForEach`, and adds up the results on the peers that compute them.

        Results can be numbers, vectors, matrices, collections of (key, number) such as `Text.WordFrequencies` returns,
        or maps of these. Tuples are added by key and returned with the largest number first; maps are added by exact
        name.
        Skipped items and NULL are ignored; without any result the sum is NULL.
        """
        return (yield control.Spread(arrow, each, options, summed=True))
