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

# The checks fetch the whole history, because tests run earlier releases from it.
jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .github/in-debian .ci/run
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: gate
          path: var/checks
          overwrite: true

  release-check:
    if: github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: .ci/build-release --check "$GITHUB_REF_NAME"
        if: github.ref_type == 'tag'
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .github/in-debian make release-check
        env:
          # The tour uses the runner's Docker engine. The client isn't on PATH, so other tests keep their local brokers.
          DOCKER_OPTIONS: >-
            --network host
            --volume /var/run/docker.sock:/var/run/docker.sock
            --volume /usr/bin/docker:/opt/docker:ro
            --volume /usr/libexec/docker/cli-plugins:/usr/libexec/docker/cli-plugins:ro
            --env WARREN_TEST_DOCKER
            --env WARREN_TEST_COMPOSE
          WARREN_TEST_DOCKER: /opt/docker
          WARREN_TEST_COMPOSE: /opt/docker compose
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: release-check
          path: var/checks
          overwrite: true

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .github/in-debian make soak
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: soak
          path: var/checks
          overwrite: true

  release:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [gate, release-check]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - run: .ci/build-release "$GITHUB_REF_NAME"
      # The release already exists if the tag was created on GitHub's release page.
      - name: Attach the files to a GitHub release
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null; then
            gh release upload "$GITHUB_REF_NAME" dist/* --clobber
          else
            gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Warren ${GITHUB_REF_NAME#v}" \
              --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
          fi
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
