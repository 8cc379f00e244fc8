name: release

# CONTRIBUTING.md describes the steps of a release.
on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  publish:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    environment: npm
    permissions:
      contents: read
      # npm's trusted publishing needs no stored token.
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with: { node-version: 24 }
      - name: Compare the tag with the version and the changelog
        run: |
          version=$(node -p "require('./packages/cordillera/package.json').version")
          test "$GITHUB_REF_NAME" = "v$version"
          grep -q "^## $version" packages/cordillera/CHANGELOG.md
      - run: bash .ci/run
      - run: npm run release
