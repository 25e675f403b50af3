# syntax=docker/dockerfile:1
# The image of a node: the program, glibc and the certificates of public authorities. No shell. Any user id can run it.
#
#   docker build -f deploy/Dockerfile --build-arg HOTSPARE_COMMIT=$(git rev-parse --short=7 HEAD) -t hotspare:0.7.0 .
#
# `deploy/image` builds the same image without Docker. It writes the files itself, and skips the first stage.
FROM rust:1.95-bookworm AS files
# Each platform has a cache of its own.
ARG TARGETPLATFORM
# For `hotspare --version`: the build context has no .git.
ARG HOTSPARE_COMMIT
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/cache,id=hotspare-$TARGETPLATFORM \
    HOTSPARE_CACHE=/cache CARGO_TARGET_DIR=/cache/target deploy/image --files /files

FROM scratch
COPY --from=files /files /
LABEL org.opencontainers.image.title="hotspare" \
    org.opencontainers.image.description="Windows of sensor readings on Kafka, with hot standbys" \
    org.opencontainers.image.licenses="MIT OR Apache-2.0"
USER 10001:10001
EXPOSE 7400 7401 7402
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/hotspare"]
CMD ["node"]
