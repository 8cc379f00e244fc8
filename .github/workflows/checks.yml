name: checks

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # Together with "quick", these jobs run all of .ci/run.
  slow:
    strategy:
      fail-fast: false
      matrix:
        suite: [slow-unit, slow-process, browser]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, check-latest: true, cache: npm }
      - run: bash .ci/run ${{ matrix.suite }}

  quick:
    strategy:
      fail-fast: false
      matrix:
        include:
          # The oldest version that `engines` allows.
          - { os: ubuntu-latest, node: '26.1' }
          - { os: ubuntu-latest, node: 26 }
          # Nothing has ever been run on these two systems, so they may fail.
          - { os: macos-latest, node: 26 }
          - { os: windows-latest, node: 26 }
    runs-on: ${{ matrix.os }}
    continue-on-error: ${{ matrix.os != 'ubuntu-latest' }}
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: ${{ matrix.node }}
          check-latest: true
          cache: npm
      - run: npm ci
      - run: npm run check
      # These cover our uses of Node.js beyond its documented API, which CONTRIBUTING.md lists.
      - if: runner.os == 'Linux'
        run: |
          npm test -w packages/server
          npm run unit -- packages/cordillera/src/simulate
          npm run process -- test/all-cores.test.ts test/small-container.test.ts test/tls.test.ts
