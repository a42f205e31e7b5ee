name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      stages:
        description: The stages of .ci/run, such as "release" or "deep"
        default: lint readme tests

permissions:
  contents: read

jobs:
  stages:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The tests need Debian, and root for namespaces, mounts and a Docker engine of their own.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
      volumes: [/var/lib/docker]
    env:
      # Without stages, the script chooses them by the version.
      STAGES: ${{ github.event_name == 'schedule' && 'features deep offloaded image' || inputs.stages }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          # The previous release is built from its commit.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - name: Prepare the machine
        run: |
          git config --global --add safe.directory "$PWD"
          rustup component add clippy rustfmt
          apt-get update -qq
          apt-get install -y -qq docker.io
          # The tests mount their own files, which the runner's engine cannot see.
          umount /var/run/docker.sock
          rm /var/run/docker.sock
          setsid --fork dockerd >/var/log/dockerd.log 2>&1
          timeout 60 sh -c 'until docker info >/dev/null 2>&1; do sleep 1; done'
      - name: Run the stages
        run: |
          read -r -a stages <<<"$STAGES"
          .ci/run "${stages[@]}"
