name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The programs need the C library of the system that has built them, or a newer one.
    container: ubuntu:22.04
    timeout-minutes: 60
    steps:
      - name: Install the compilers
        run: |
          apt-get update
          apt-get install -y --no-install-recommends build-essential ca-certificates curl git python3
          curl --proto '=https' -sSf -o /tmp/rustup.sh https://sh.rustup.rs
          sh /tmp/rustup.sh -y --profile minimal
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: actions/checkout@v7
      - run: deploy/package
      - name: Check that the tag names this version
        run: test "$(target/release/annulus --version)" = "annulus ${GITHUB_REF_NAME#v}"
      - name: Collect the archive, the Debian package and the image
        run: |
          mkdir files
          mv target/archive/*.tar.gz target/debian/*.deb files
          deploy/image target/release/annulus "files/annulus-${GITHUB_REF_NAME#v}-$(uname -m)-image.tar"
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: files

  draft:
    needs: packages
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum annulus* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' annulus* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
