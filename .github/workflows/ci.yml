name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

# The jobs run on Debian 12 because the tests install its packages. --init reaps the processes that tests kill.
jobs:
  gate:
    runs-on: ubuntu-latest
    container:
      image: buildpack-deps:bookworm
      options: --init
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: bash .ci/run
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: gate
          path: var/checks

  release-stages:
    if: github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - run: make setup
      - id: list
        shell: bash
        run: |
          names="$(make --silent release-check STAGES=--list | jq --raw-input --null-input --compact-output '[inputs | split(" ")[0]]')"
          echo "names=$names" >>"$GITHUB_OUTPUT"

  release-check:
    needs: release-stages
    runs-on: ubuntu-latest
    container:
      # The tour needs the runner's Docker engine, so it runs outside a container.
      image: ${{ matrix.stage != 'tour' && 'buildpack-deps:bookworm' || '' }}
      # Tests slow down a disk with strace, and mount a small one to fill it.
      options: --init --cap-add SYS_PTRACE --cap-add SYS_ADMIN --security-opt apparmor=unconfined
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.release-stages.outputs.names) }}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make release-check
        env:
          STAGES: ${{ matrix.stage }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: ${{ matrix.stage }}
          path: var/checks
