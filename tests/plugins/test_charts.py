"""Charts are checked by their pixels."""

import io
from datetime import datetime

import numpy as np
import pytest
from PIL import Image

from meshwit.model.activity_warnings import collect_warnings
from meshwit.plugins.charts.controller import Charts

pytestmark = pytest.mark.also_in("lowest")

CHART = Charts()
BLUE, ORANGE, LOWEST, HIGHEST = (31, 119, 180), (255, 127, 14), (68, 1, 84), (253, 231, 36)


def mask(png, color):
    return (abs(np.asarray(Image.open(io.BytesIO(png)).convert("RGB"), int) - color) <= 2).all(axis=2)


def heights(png, color=BLUE):
    """The distinct heights of wide areas, from the left."""
    columns = mask(png, color).sum(axis=0).tolist()
    return np.array([each for each in dict.fromkeys(columns) if each > 20 and columns.count(each) > 20])


@pytest.mark.slow
def test_bars_and_bins_are_proportional():
    png = CHART.Bar([{"k": "a", "u": 1, "v": 4}, {"k": "b", "u": 2, "v": 3}], "K", ["u", "v"])
    found = np.concatenate([heights(png), heights(png, ORANGE)])
    assert found / found[0] == pytest.approx([1, 2, 4, 3], rel=0.03)
    found = heights(CHART.Histogram([1, 2, 2, 2, 3, 3]))
    assert found / found[0] == pytest.approx([1, 3, 2], rel=0.03)


def test_log_axis_over_uneven_dates():
    png = CHART.Line([(datetime(2025, 1, day), 2**day) for day in (1, 2, 20)], log="y", width=701, height=333)
    assert mask(png, BLUE).shape == (333, 701)
    assert np.corrcoef(*mask(png, BLUE).nonzero())[0, 1] < -0.999


def test_dots_are_placed_by_value():
    _, x = mask(CHART.Scatter([(0, 1), (1, 5), (4, 2)]), 0.7 * np.array(BLUE) + 0.3 * 255).nonzero()
    assert set(np.round(4 * (x - x.min()) / np.ptp(x))) == {0, 1, 4}


@pytest.mark.parametrize("data", [np.array([[5, 9], [1, 5]]), [{"x": 0, "y": 1, "v": 1}, {"x": 1, "y": 0, "v": 9}]])
def test_heat_map_cells_are_placed_as_in_a_matrix(data):
    png = CHART.HeatMap(data, "x", "y", "v")
    assert mask(png, HIGHEST)[150, 650] and mask(png, LOWEST)[420, 250]


def test_labels_are_plain_text_and_losses_are_reported():
    rows = [{"g": "_a", "v": 1}, {"g": "雨", "v": None}]
    with collect_warnings() as warnings:
        CHART.Line(rows, y="v", group="g", title=r"$\nosuchcommand{$")
    assert [each.code for each in warnings] == ["rows-skipped", "characters-lost"]


@pytest.mark.parametrize(
    ("draw", "data", "options", "message"),
    [
        (CHART.Line, [], {}, "no values"),
        (CHART.Line, "t.csv", {}, "needs a table"),
        (CHART.Line, ["x"], {}, "not a number"),
        (CHART.Line, [{"a": 1}], {"y": "b"}, 'no column "b": choose from a'),
        (CHART.Line, [1], {"width": 10**6}, "pixels"),
        (CHART.Line, [0, 1], {"log": "y"}, "above 0"),
        (CHART.Bar, [("a", 1), ("a", 2)], {}, "several values"),
        (CHART.HeatMap, [[1], [1, 2]], {}, "same length"),
        (CHART.Histogram, [1], {"bins": -1}, "bins"),
    ],
)
def test_bad_data_is_explained(draw, data, options, message):
    with pytest.raises(ValueError, match=message):
        draw(data, **options)


@pytest.mark.parametrize("options", [{"x": "Zip"}, {"group": "Zip"}])
def test_labels_that_differ_only_in_type_warn(options):
    with collect_warnings() as warnings:
        CHART.Bar([{"Zip": 94103, "N": 1}, {"Zip": "94103", "N": 10}], y="N", **options)
    assert [each.code for each in warnings] == ["keys-differ"]
