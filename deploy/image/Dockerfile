# syntax=docker/dockerfile:1
# Builds the node image from source, which needs internet access. Run from the repository root:
#
#   docker build -f deploy/image/Dockerfile -t mydatastore:dev --build-arg MDS_COMMIT=$(git rev-parse --short=8 HEAD) .
#
# To use a binary built on the host, see Dockerfile.scratch.
FROM rust:1.100-alpine AS build
RUN apk add --no-cache bash musl-dev python3
WORKDIR /src
# Before the sources, so that the tool is compiled only once.
COPY .ci/tool .ci/
RUN .ci/tool cargo-about --version
COPY Cargo.toml Cargo.lock ./
COPY crates crates
COPY course course
COPY testing testing
# The web page shows the course.
COPY docs/learn docs/learn
# Keep symbols and frame pointers for `mydatastore profile`. Strip debug information, which is most of the binary.
ENV CARGO_PROFILE_RELEASE_STRIP=debuginfo RUSTFLAGS="-C force-frame-pointers=yes"
# The commit for `mydatastore --version`. It is optional; the build context has no .git.
ARG MDS_COMMIT
# --no-default-features omits the simulator, which a production node does not need.
RUN cargo build --release --locked --no-default-features --features s3 -p mydatastore && mkdir -p /root-of-image/data && \
    cp target/release/mydatastore /root-of-image/
COPY LICENSE deny.toml ./
COPY deploy/notices deploy/notices
RUN deploy/notices/write crates/server /root-of-image/licenses

FROM scratch
# For backups to S3.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build --chown=65532:65532 /root-of-image/ /
USER 65532:65532
# Protected mode is off, because publishing a container's ports is an explicit choice: see docs/security.md.
ENV MYDATASTORE_DATA_DIR=/data \
    MYDATASTORE_DEFAULT_RESP_LISTEN=0.0.0.0:7101 MYDATASTORE_DEFAULT_RESP_ADVERTISE={host}:7101 \
    MYDATASTORE_DEFAULT_HTTP_LISTEN=0.0.0.0:8101 MYDATASTORE_DEFAULT_HTTP_ADVERTISE={host}:8101 \
    MYDATASTORE_DEFAULT_PEER_LISTEN=0.0.0.0:9101 MYDATASTORE_DEFAULT_PEER_ADVERTISE={host}:9101 \
    MYDATASTORE_DEFAULT_PROTECTED_MODE=off
VOLUME /data
EXPOSE 6379 7101 8101 9101 9101/udp
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/mydatastore", "healthcheck"]
ENTRYPOINT ["/mydatastore"]
# With seeds, or on the volume of a cluster that `init` has created, `start` runs like `serve`: see docs/install.md.
CMD ["start"]
