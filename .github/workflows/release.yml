# Checked with actionlint. It has not run on GitHub.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The oldest Debian that the packages support.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: .github/prepare release
      - run: deploy/debian/release "$GITHUB_REF_NAME" target/packages
      - uses: actions/upload-artifact@v4
        with:
          name: zeta-bft-${{ github.ref_name }}
          path: target/packages
          if-no-files-found: error
