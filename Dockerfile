# The program `pyql`, for nodes and for `pyql agent`. docker-compose.yml uses it.

# The manifests and build scripts of the workspace, with empty crates.
FROM rust:1.100-slim-bookworm AS manifests
COPY src /src
RUN find /src -type f ! -name Cargo.toml ! -path /src/common/bundled-sqlite/build.rs -delete && find /src -type d -empty -delete \
    && for crate in /src /src/*/*/; do touch "$crate/lib.rs"; done && echo 'fn main() {}' > /src/main.rs

FROM rust:1.100-slim-bookworm AS build
# The profile `release` builds in about half the time, and gives a slower binary.
ARG PROFILE=dist
WORKDIR /pyql
COPY .cargo .cargo
COPY Cargo.toml Cargo.lock ./
# Libraries have a layer of their own, which is used again when the source changes.
COPY --from=manifests /src src
RUN cargo build --profile $PROFILE --bin pyql --locked --features otel
COPY src src
# Cargo compares the times of files, and those of the source may be older.
RUN touch src/*.rs src/*/*/lib.rs && cargo build --profile $PROFILE --bin pyql --locked --features otel \
    && strip -o pyql target/$PROFILE/pyql

FROM debian:bookworm-slim
LABEL org.opencontainers.image.title=pyql org.opencontainers.image.licenses=MIT
# /run/pyql is for passwords. New volumes take over the owners of these directories.
RUN useradd --system --home-dir /var/lib/pyql --uid 900 pyql \
    && install -d -o pyql -g pyql -m 700 /var/lib/pyql /run/pyql
# For nodes behind a proxy with TLS.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /pyql/pyql /usr/local/bin/
USER pyql
ENV PYQL_DATA=/var/lib/pyql PYQL_VOLUME_PATH=/var/lib/pyql \
    PYQL_PG=0.0.0.0:5433 PYQL_HTTP=0.0.0.0:8080 PYQL_PEER=0.0.0.0:7433
EXPOSE 5433 8080 7433
# Asks for /cluster/pyql/ready.
HEALTHCHECK --interval=5s --timeout=15s --start-period=60s CMD ["pyql", "status", "--ready"]
ENTRYPOINT ["pyql"]
CMD ["--help"]
