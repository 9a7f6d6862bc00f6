# syntax=docker/dockerfile:1
# The image of a store, built in full: needs the internet. From the repository's root:
#
#   docker build -f deploy/image/Dockerfile -t mydatastore:dev .
#
# Without internet, or with a binary at hand, see Dockerfile.scratch.
FROM rust:1.95-alpine AS build
RUN apk add --no-cache musl-dev
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY crates crates
# Names of functions and frame pointers stay, for `mydatastore profile`; what debuggers need, most of the binary, goes.
ENV CARGO_PROFILE_RELEASE_STRIP=debuginfo RUSTFLAGS="-C force-frame-pointers=yes"
# A server needs no simulator: see docs/internals/simulator-events.md.
RUN cargo build --release --locked --no-default-features -p mydatastore && mkdir -p /root-of-image/data && \
    cp target/release/mydatastore /root-of-image/

FROM scratch
COPY --from=build --chown=65532:65532 /root-of-image/ /
USER 65532:65532
# Who opens a container's ports does so on purpose: docs/security.md.
ENV MYDATASTORE_DATA_DIR=/data \
    MYDATASTORE_RESP_LISTEN=0.0.0.0:7101 MYDATASTORE_RESP_ADVERTISE={host}:7101 \
    MYDATASTORE_HTTP_LISTEN=0.0.0.0:8101 MYDATASTORE_HTTP_ADVERTISE={host}:8101 \
    MYDATASTORE_PEER_LISTEN=0.0.0.0:9101 MYDATASTORE_PEER_ADVERTISE={host}:9101 \
    MYDATASTORE_PROTECTED_MODE=off
VOLUME /data
EXPOSE 7101 8101 9101 9101/udp
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/mydatastore", "healthcheck"]
ENTRYPOINT ["/mydatastore"]
CMD ["serve"]
