"""The Chart controller: line, scatter, bar, histogram and heat-map charts as images."""

from functools import partial
from typing import TYPE_CHECKING

from meshwit.lang.hints.controller_hints import Hints
from meshwit.lazy import lazy_module
from meshwit.plugins.annotations import Int, Object, String
from meshwit.plugins.controller import Controller, activity
from meshwit.plugins.image.types import Image

if TYPE_CHECKING:
    from meshwit.plugins.charts import drawing, series
else:
    drawing, series = lazy_module("meshwit.plugins.charts.drawing"), lazy_module("meshwit.plugins.charts.series")


class Charts(Controller):
    """Charts with axes, as PNG images. The dashboard shows those that a job returns.

    `data` is a table, with `x` and `y` naming its columns. It can also be numbers, (x, y) tuples or a Map; then `x` and
    `y` label the axes. Several series come from a collection of columns in `y`, or from the values of the column
    `group`. Empty cells are left out with a warning. `log` is "x", "y" or "xy" for logarithmic axes.
    """

    prefix = "Chart"
    modules = ("matplotlib",)
    extra = "charts"
    script_hints = Hints(synonyms={"Chart.Line": "plot", "Chart.Histogram": "hist", "Chart.HeatMap": "imshow"})

    @activity
    def Line(
        self,
        data: Object,
        x: String = "",
        y: Object = "",
        title: String = "",
        group: String = "",
        log: String = "",
        width: Int = 960,
        height: Int = 600,
    ) -> Image:
        """A line through the points, in the order of the rows. An empty cell leaves a gap."""
        return drawing.render(drawing.line, series.paired_series(data, x, y, group), title, log, width, height)

    @activity
    def Scatter(
        self,
        data: Object,
        x: String = "",
        y: Object = "",
        title: String = "",
        group: String = "",
        log: String = "",
        width: Int = 960,
        height: Int = 600,
    ) -> Image:
        """A dot for each row."""
        return drawing.render(drawing.scatter, series.paired_series(data, x, y, group), title, log, width, height)

    @activity
    def Bar(
        self,
        data: Object,
        x: String = "",
        y: Object = "",
        title: String = "",
        group: String = "",
        log: String = "",
        width: Int = 960,
        height: Int = 600,
    ) -> Image:
        """A bar for each row, labelled by `x`. Several series stand side by side."""
        return drawing.render(drawing.bar, series.paired_series(data, x, y, group), title, log, width, height)

    @activity
    def Histogram(
        self,
        data: Object,
        x: String = "",
        bins: Int = 0,
        title: String = "",
        group: String = "",
        log: String = "",
        width: Int = 960,
        height: Int = 600,
    ) -> Image:
        """How many numbers fall into each of `bins` equal ranges; by default, more numbers get more ranges."""
        draw = partial(drawing.histogram, bins=bins)
        return drawing.render(draw, series.samples(data, x, group), title, log, width, height)

    @activity
    def HeatMap(
        self,
        data: Object,
        x: String = "",
        y: String = "",
        value: String = "",
        title: String = "",
        width: Int = 960,
        height: Int = 600,
    ) -> Image:
        """A grid coloured by the column `value`, with a scale. `data` can also be a matrix or rows of numbers."""
        draw = partial(drawing.heat_map, label=value)
        return drawing.render(draw, series.grid(data, x, y, value), title, "", width, height)
