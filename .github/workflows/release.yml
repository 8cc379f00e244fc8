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
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with: { node-version: 26, check-latest: true }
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
      - uses: actions/checkout@11d5960a326750d5838078e36cf38b85af677262 # v4.4.0
        with: { persist-credentials: false }
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with: { node-version: 26.15.1 }
      - run: npm ci --ignore-scripts
      - run: npm pack --workspace cordillera
      - id: checksum
        run: |
          mv cordillera-*.tgz cordillera.tgz
          echo "sha256=$(sha256sum cordillera.tgz)" >> "$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@ea165f8d65b6e75b540449e92b4886f43607fa02 # v4.6.2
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
      - uses: actions/setup-node@49933ea5288caeca8642d1e84afbd3f7d6820020 # v4.4.0
        with: { node-version: 26.15.1 }
      # The job "test" could replace the artifact, or add an .npmrc to it. So the artifact gets its
      # own folder, and must match the checksum.
      - uses: actions/download-artifact@d3f86a106a0bac45b974a628896c90dbdf5c8093 # v4.3.0
        with: { name: package, path: download }
      - run: sha256sum --check --strict <<< "$SHA256"
        working-directory: download
        env:
          SHA256: ${{ needs.pack.outputs.sha256 }}
      - run: npm publish ./download/cordillera.tgz --ignore-scripts
