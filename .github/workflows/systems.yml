# Real Windows, macOS and ARM64 machines. `.ci/run` covers Linux on x64, and Windows only under Wine.
name: systems

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # libraries are resolved afresh, so a new release can break an unchanged commit

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest, ubuntu-24.04-arm]
        python: ["3.14", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: python -m pip install ".[render]"
      - run: python -P tests/first_steps.py
      - run: python -m pip install -e ".[dev]"
      - run: python -m mypy
      - run: python -m pytest -q -n auto --dist loadfile --max-worker-restart 0
