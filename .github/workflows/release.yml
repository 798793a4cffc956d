# Builds the release directory from a tag. docs/reference/release-directory.md describes the settings.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  compile:
    strategy:
      matrix:
        platform: [linux-amd64, linux-arm64, darwin-amd64, darwin-arm64]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      PLATFORM: ${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check the tag and the settings
        env:
          CONFIGURED: ${{ vars.DIST_URL != '' && vars.DIST_KEY != '' && secrets.DIST_SECRET_KEY != '' }}
        run: |
          grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml ||
            { echo "::error::The tag is not the version in Cargo.toml"; exit 1; }
          [ "$CONFIGURED" = true ] ||
            { echo "::error::Set the variables DIST_URL and DIST_KEY, and the secret DIST_SECRET_KEY"; exit 1; }
      - name: Compile
        run: |
          sudo apt-get update
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)"
          tools/install/deps.sh --build
          deploy/package/compile.sh "$RUNNER_TEMP/binaries" "$PLATFORM"
      - uses: actions/upload-artifact@v4
        with:
          name: binaries-${{ matrix.platform }}
          path: ${{ runner.temp }}/binaries
          if-no-files-found: error
          retention-days: 7

  # A job of its own, so that no dependency's build script runs beside the key.
  assemble:
    needs: compile
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          pattern: binaries-*
          merge-multiple: true
          path: ${{ runner.temp }}/binaries
      - name: Import the key
        env:
          DIST_SECRET_KEY: ${{ secrets.DIST_SECRET_KEY }}
        run: gpg --batch --import <<<"$DIST_SECRET_KEY"
      - name: Assemble and sign
        env:
          DIST_URL: ${{ vars.DIST_URL }}
          DIST_KEY: ${{ vars.DIST_KEY }}
        run: |
          sudo apt-get update
          rustup default "$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)"
          make dist BINARIES="$RUNNER_TEMP/binaries"
      - uses: actions/upload-artifact@v4
        with:
          name: quorate-${{ github.ref_name }}
          path: dist
          if-no-files-found: error
          compression-level: 0
