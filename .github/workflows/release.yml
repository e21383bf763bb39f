# Builds the program, the Debian package and the image, and attaches them to a draft of the release.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      # The image's program is built on Debian 12, so it also runs on later systems.
      - name: Build the image and the program
        run: |
          packaging/image
          mkdir dist
          name=pyql-${GITHUB_REF_NAME#v}-linux-$(uname -m)
          docker save pyql | gzip >"dist/$name.image.tar.gz"
          docker cp "$(docker create pyql):/usr/local/bin/pyql" pyql
          tar -czf "dist/$name.tar.gz" pyql LICENSE README.md CHANGELOG.md
      - name: Build the Debian package
        run: docker run --rm --volume "$PWD:/pyql" --workdir /pyql rust:1.100-bookworm packaging/deb /pyql/pyql /pyql/dist
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist

  draft:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: |
          sha256sum -- * >../SHA256SUMS && mv ../SHA256SUMS .
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --title "pyql ${GITHUB_REF_NAME#v}" -- *
        env:
          GH_TOKEN: ${{ github.token }}
