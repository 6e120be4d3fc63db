"""Draw series with matplotlib. Labels are plain text, and the device's matplotlib settings are ignored."""

import datetime
import io
import math
import warnings
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any, Final

import numpy as np
from matplotlib import colormaps, style, ticker
from matplotlib.figure import Figure

from meshwit.model.activity_warnings import warn
from meshwit.plugins.charts.series import GRID_CELLS_MAX, ChartData, is_number
from meshwit.plugins.collections.lookalike_keys import WARNING_CODE, describe_lookalikes
from meshwit.plugins.tables.writing import format_cell

BARS_MAX: Final = 2_000
_SIDES: Final = range(200, 8_001)
_LABELS_MAX: Final = 30
_LABEL_CHARS_MAX: Final = 30
_FEW_POINTS: Final = 100
_COLORS: Final = [colormaps["tab20"](at) for at in (*range(0, 20, 2), *range(1, 20, 2))]
_STYLE: Final[dict[Any, Any]] = {
    "text.parse_math": False,
    "date.converter": "concise",
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.axisbelow": True,
    "axes.formatter.useoffset": False,
    "axes.formatter.limits": (-5, 10),
    "figure.constrained_layout.h_pad": 0.1,
    "figure.constrained_layout.w_pad": 0.1,
    "grid.color": "0.9",
}


def render(
    draw: Callable[[Any, ChartData], list[Any]], data: ChartData, title: str, log: str, width: int, height: int
) -> bytes:
    """A PNG file. `draw` fills the axes, and returns each series' artist for the legend. Raises ValueError."""
    if width not in _SIDES or height not in _SIDES:
        raise ValueError(f"the sides of a chart have {_SIDES[0]} to {_SIDES[-1]:,} pixels, not {width} by {height}")
    if log not in ("", "x", "y", "xy"):
        raise ValueError(f'`log` is "x", "y" or "xy", not "{log}"')
    with style.context(["default", _STYLE]), warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        dpi = max(64, min(width / 8, height / 5))  # text grows with the image
        figure = Figure(((width + 0.01) / dpi, (height + 0.01) / dpi), dpi, layout="constrained")
        axes = figure.add_subplot(title=title, xlabel=data.x_label, ylabel=data.y_label)
        for name in log:
            axes.set(**{f"{name}scale": "log"})
            axis = getattr(axes, f"{name}axis")  # the default labels need math text
            axis.set_major_formatter(ticker.StrMethodFormatter("{x:g}"))
            axis.set_minor_formatter(ticker.LogFormatter())
        if (artists := draw(axes, data)) and list(data.series) != [""]:
            legend = figure.legend(artists, ["-"] * len(artists), loc="outside right upper", frameon=False)
            for text, name in zip(legend.get_texts(), data.series, strict=True):
                text.set_text(_label(name))  # `legend` would drop names that start with `_`
        figure.savefig(file := io.BytesIO(), format="png")
    if any("missing from" in str(each.message) for each in caught):
        warn("characters-lost", "the chart's font lacks some characters, which are drawn as boxes")
    if any("collapsed to zero" in str(each.message) for each in caught):
        warn("content-cut", f"the labels do not fit into {width} by {height} pixels")
    return file.getvalue()


def line(axes: Any, data: ChartData) -> list[Any]:
    """Draw lines. Points are marked if they are few, or stand alone between gaps."""
    artists = []
    for (x, y), color in zip(_coordinates(axes, data), _COLORS, strict=False):
        gaps = np.isnan([math.nan, *y, math.nan])
        marked = None if len(x) <= _FEW_POINTS else np.flatnonzero(gaps[:-2] & gaps[2:]).tolist()
        artists += axes.plot(x, y, ".-", color=color, markevery=marked)
    return artists


def scatter(axes: Any, data: ChartData) -> list[Any]:
    """Draw dots."""
    size = 6 if sum(map(len, data.series.values())) <= _FEW_POINTS else 3
    return [
        axes.plot(x, y, "o", color=color, alpha=0.7, markersize=size, markeredgewidth=0)[0]
        for (x, y), color in zip(_coordinates(axes, data), _COLORS, strict=False)
    ]


def bar(axes: Any, data: ChartData) -> list[Any]:
    """Draw groups of bars."""
    places = _categories(axes.xaxis, _x_values(data))
    rows, width = _matrix(data, places, BARS_MAX), 0.8 / len(data.series)
    _check_scale(axes.yaxis, rows)
    axes.grid(axis="y")
    left = np.arange(len(places)) - 0.4
    return [axes.bar(left + at * width, row, width, align="edge", color=_COLORS[at]) for at, row in enumerate(rows)]


def histogram(axes: Any, data: ChartData, bins: int) -> list[Any]:
    """Draw overlapping histograms with common ranges."""
    if not 0 <= bins <= BARS_MAX:
        raise ValueError(f"a histogram has 1 to {BARS_MAX:,} bins, not {bins:,}")
    groups = [[y for _, y in points if not math.isnan(y)] for points in data.series.values()]
    values = np.concatenate(groups)
    _check_scale(axes.xaxis, values)
    count, low, high = bins or min(100, math.ceil(2 * len(values) ** (1 / 3))), values.min(), values.max()
    edges: Any
    if axes.get_xscale() == "log" and low < high:
        edges = np.geomspace(low, high, count + 1)
    elif not bins and not (values % 1).any() and max(-low, high) < 2**52:  # equally many integers in each range
        step = math.ceil((high - low + 1) / max(count, 20))
        edges = np.arange(low - 0.5, high + step, step)
    else:
        edges = np.histogram_bin_edges(values, count)
    axes.grid(axis="y")
    _use_integer_ticks(axes.yaxis)
    look = {"alpha": 1 if len(groups) == 1 else 0.6, "edgecolor": "white", "linewidth": 0.5 * (count <= 100)}
    return [axes.hist(np.array(each), edges, color=_COLORS[at], **look)[2] for at, each in enumerate(groups)]


def heat_map(axes: Any, data: ChartData, label: str) -> list[Any]:
    """Draw a grid and its colour scale. Missing cells stay white."""
    places = _categories(axes.xaxis, _sort(_x_values(data)))
    rows = {name: data.series[name] for name in _categories(axes.yaxis, _sort(list(data.series)))}
    image = axes.imshow(_matrix(data._replace(series=rows), places, GRID_CELLS_MAX), aspect="auto")
    axes.figure.colorbar(image, label=label)
    return []


def _x_values(data: ChartData) -> list[Any]:
    return [x for points in data.series.values() for x, _ in points]


def _sort(values: list[Any]) -> list[Any]:
    """Sort numbers and dates. Strings, such as weekdays, keep their order."""
    with suppress(TypeError):
        return values if isinstance(values[0], str) else sorted(set(values))
    return values


def _coordinates(axes: Any, data: ChartData) -> list[tuple[list[Any], list[float]]]:
    values = _x_values(data)
    place: Callable[[Any], Any]
    if all(map(is_number, values)):
        place = float
        _check_scale(axes.xaxis, values)
        if all(isinstance(each, int) for each in values):
            _use_integer_ticks(axes.xaxis)
    elif all(isinstance(each, datetime.datetime) for each in values) and axes.get_xscale() != "log":
        place = _to_utc
    else:
        place = _categories(axes.xaxis, values).__getitem__
    axes.grid()
    _check_scale(axes.yaxis, [y for points in data.series.values() for _, y in points])
    return [([place(x) for x, _ in points], [y for _, y in points]) for points in data.series.values()]


def _to_utc(moment: datetime.datetime) -> datetime.datetime:
    return moment.astimezone(datetime.UTC) if moment.tzinfo else moment.replace(tzinfo=datetime.UTC)


def _use_integer_ticks(axis: Any) -> None:
    if axis.get_scale() != "log":
        axis.get_major_locator().set_params(integer=True)


def _check_scale(axis: Any, values: Any) -> None:
    if axis.get_scale() == "log" and (lowest := np.nanmin(np.asarray(values, float))) <= 0:
        raise ValueError(f"a logarithmic {axis.axis_name} axis needs numbers above 0, not {lowest:g}")


def _categories(axis: Any, values: Iterable[Any]) -> dict[Any, int]:
    """Label an axis with the distinct values, and return their positions."""
    if axis.get_scale() == "log":
        raise ValueError(f"the {axis.axis_name} axis has labels or dates, so it cannot be logarithmic")
    distinct: Sequence[Any] = list(dict.fromkeys(values))
    if note := describe_lookalikes(distinct, distinct):
        warn(WARNING_CODE, note)
    ticks = range(0, len(distinct), math.ceil(len(distinct) / _LABELS_MAX))
    labels = [_label(distinct[at]) for at in ticks]
    is_crowded = axis.axis_name == "x" and len(labels) * (1 + max(map(len, labels))) > 9 * axis.figure.get_figwidth()
    axis.set_ticks(ticks, labels, **({"rotation": 45, "ha": "right", "rotation_mode": "anchor"} if is_crowded else {}))
    return {value: at for at, value in enumerate(distinct)}


def _label(value: Any) -> str:
    text = f"{value:.10g}" if isinstance(value, float) else format_cell(value)
    return text if len(text) <= _LABEL_CHARS_MAX else text[: _LABEL_CHARS_MAX - 1] + "…"


def _matrix(data: ChartData, places: dict[Any, int], cells_max: int) -> Any:
    if (cells := len(data.series) * len(places)) > cells_max:
        raise ValueError(f"this chart shows at most {cells_max:,} values, not {cells:,}: group the rows first")
    matrix = np.full((len(data.series), len(places)), math.nan)
    for row, points in zip(matrix, data.series.values(), strict=True):
        for x, y in points:
            if not math.isnan(row[places[x]]):
                raise ValueError(f'"{_label(x)}" has several values, which would hide each other: group the rows first')
            row[places[x]] = y
    return matrix
