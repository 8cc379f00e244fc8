name: nightly

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-latest
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, check-latest: true, cache: npm }
      - run: npm ci
      - id: list
        run: echo "names=$(npm run --silent nightly -- --list)" >> "$GITHUB_OUTPUT"

  run:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v7
        # The part last-release builds an earlier commit. A depth of 0 fetches the whole history.
        with:
          fetch-depth: ${{ matrix.part == 'last-release' && '0' || '1' }}
      - uses: actions/setup-node@v7
        with: { node-version: 26, check-latest: true, cache: npm }
      - run: sudo apt-get update && sudo apt-get install --yes etcd-server golang-go golang-etcd-server-dev nftables nginx prometheus strace
      - if: matrix.part == 'binaries'
        run: |
          sudo apt-get install --yes --no-install-recommends libstdc++6-arm64-cross llvm qemu-user wine wine64
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/sigtool" --override-channels \
            --channel conda-forge sigtool
          echo "$RUNNER_TEMP/sigtool/bin" >> "$GITHUB_PATH"
      - if: matrix.part == 'drives'
        run: |
          sudo apt-get install --yes btrfs-progs e2fsprogs iproute2 xfsprogs
          sudo modprobe --all btrfs fuse loop xfs
      - if: matrix.part == 'etcd'
        run: sudo apt-get install --yes etcd-client patroni postgresql python3-etcd python3-etcd3 python3-idna
      - if: matrix.part == 'gets-model'
        run: sudo apt-get install --yes --no-install-recommends spin
      - if: matrix.part == 'image'
        run: |
          sudo apt-get install --yes aardvark-dns crun debian-archive-keyring iptables mmdebstrap netavark podman
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/compose" --override-channels \
            --channel conda-forge docker-compose
          echo "$RUNNER_TEMP/compose/bin" >> "$GITHUB_PATH"
      - if: matrix.part == 'laptops'
        run: sudo apt-get install --yes --no-install-recommends wine wine64
      - if: matrix.part == 'processes' || matrix.part == 'etcd'
        run: |
          "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/kubernetes" --override-channels \
            --channel conda-forge kubernetes-client=1.34 kubernetes-server=1.34 prometheus
          echo "$RUNNER_TEMP/kubernetes/bin" >> "$GITHUB_PATH"
      - run: npm ci
      # Mounts, namespaces and control groups need root.
      - run: sudo env "PATH=$PATH" npm run nightly -- "$PART"
        env:
          PART: ${{ matrix.part }}
      - if: matrix.part == 'coverage'
        uses: actions/upload-artifact@v7
        with: { name: coverage, path: coverage }
      # A seed replays only on the tables that it failed with.
      - if: failure() && startsWith(matrix.part, 'flips')
        run: sudo sh -c 'tar --create --gzip --file flips.tar.gz /tmp/cordillera-flips-*/prepared'
      - if: failure() && startsWith(matrix.part, 'flips')
        uses: actions/upload-artifact@v7
        with: { name: '${{ matrix.part }}', path: flips.tar.gz }
      - if: failure() && matrix.part == 'drives'
        run: sudo sh -c 'tar --create --sparse --gzip --file drives.tar.gz /tmp/cordillera-failed-cut-*'
      - if: failure() && matrix.part == 'drives'
        uses: actions/upload-artifact@v7
        with: { name: drives, path: drives.tar.gz }

  # The part of this name above uses Wine. These are the real systems.
  laptops:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, check-latest: true, cache: npm }
      - run: npm ci
      # PowerShell would swallow the two dashes.
      - run: npm run nightly -- laptops
        shell: bash
