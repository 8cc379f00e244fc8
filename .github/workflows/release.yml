name: release

# CONTRIBUTING.md describes the steps of a release.
on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  # Some tests install packages without the lockfile, so nothing from this job is published.
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with: { node-version: 26, check-latest: true, package-manager-cache: false }
      - name: Compare the tag with the version and the changelog
        run: |
          version=$(node -p "require('./packages/cordillera/package.json').version")
          test "$GITHUB_REF_NAME" = "v$version"
          grep -q "^## $version" packages/cordillera/CHANGELOG.md
      - run: bash .ci/run

  # This job uses no cache, because other jobs can write to it.
  pack:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    outputs:
      sha256: ${{ steps.checksum.outputs.sha256 }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with: { node-version: 26.15.1, package-manager-cache: false }
      - run: npm ci --ignore-scripts
      - run: npm pack --workspace cordillera
      - id: checksum
        run: |
          mv cordillera-*.tgz cordillera.tgz
          echo "sha256=$(sha256sum cordillera.tgz)" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with: { name: package, path: cordillera.tgz }

  publish:
    needs: [test, pack]
    runs-on: ubuntu-latest
    timeout-minutes: 10
    environment: npm
    permissions:
      # npm's trusted publishing needs no stored token.
      id-token: write
    steps:
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with: { node-version: 26.15.1, package-manager-cache: false }
      # The job "test" could replace the artifact, or add an .npmrc to it. So the artifact gets its
      # own folder, and must match the checksum.
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with: { name: package, path: download }
      - run: sha256sum --check --strict <<< "$SHA256"
        working-directory: download
        env:
          SHA256: ${{ needs.pack.outputs.sha256 }}
      - run: npm publish ./download/cordillera.tgz --ignore-scripts
