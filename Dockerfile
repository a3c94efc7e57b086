# The image of the example service `orders` (examples/orders).
#
#   docker build --tag orders .
#   docker run --rm --publish 127.0.0.1:8080:8080 --env PUSHONCE_PUSH_AUTH=none --env PUSHONCE_STORE=memory: orders
#
# The target `proxy` is the program `pushonce`, which guards a service in any language (docs/any-language.md):
#
#   docker build --platform=linux/amd64 --target proxy --tag pushonce .
#
# For your own service, copy this file and .dockerignore beside its Cargo.toml. Set PACKAGE to the name of your package
# and FEATURES to its features, and let .dockerignore pass everything that the build reads. Delete the stages `pushonce`
# and `proxy`, because a builder without BuildKit, as that of `gcloud run deploy --source`, builds every stage.
#
# In production, name both base images by digest, so that the same source gives the same image:
#   --build-arg RUST_IMAGE=rust@sha256:.. --build-arg RUNTIME_IMAGE=gcr.io/distroless/cc-debian13@sha256:..
# `docker buildx build --sbom=true --provenance=mode=max --push ..` attaches the list of packages.
#
# There is no HEALTHCHECK, because Cloud Run has its own probes and ignores it.

ARG RUST_IMAGE=rust:1.100-trixie
ARG RUNTIME_IMAGE=gcr.io/distroless/cc-debian13:nonroot
ARG PACKAGE=orders

# A debug build of cargo-chef is fast enough, and compiles in a quarter of the time.
FROM ${RUST_IMAGE} AS chef
ARG CARGO_CHEF=0.1.78
RUN command -v cargo-chef || cargo install cargo-chef --version "${CARGO_CHEF}" --locked --debug
WORKDIR /build

FROM chef AS recipe
COPY . .
RUN cargo chef prepare --recipe-path recipe.json

# The dependencies have their own layer. It is built again only if a Cargo.toml, Cargo.lock or FEATURES changes.
FROM chef AS program
ARG PACKAGE
ARG FEATURES=datastore
ENV CARGO_PROFILE_RELEASE_STRIP=symbols
COPY --from=recipe /build/recipe.json .
RUN cargo chef cook --release --locked --package "${PACKAGE}" --no-default-features --features "${FEATURES}"
COPY . .
RUN cargo build --release --locked --package "${PACKAGE}" --no-default-features --features "${FEATURES}" \
    && cp "target/release/${PACKAGE}" /app

# One static file with every store's driver, optimized for size to stay below 30 MB.
FROM chef AS pushonce
ENV CARGO_PROFILE_RELEASE_STRIP=symbols CARGO_PROFILE_RELEASE_OPT_LEVEL=s RUSTFLAGS="-C target-feature=+crt-static"
COPY --from=recipe /build/recipe.json .
RUN cargo chef cook --release --locked --package pushonce-cli --target "$(rustc --print host-tuple)"
COPY . .
RUN cargo rustc --release --locked --package pushonce-cli --target "$(rustc --print host-tuple)" \
    -- -C link-arg=-Wl,-z,pack-relative-relocs \
    && cp "target/$(rustc --print host-tuple)/release/pushonce" /pushonce

FROM scratch AS proxy
COPY --from=pushonce /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=pushonce /pushonce /pushonce
USER 65532:65532
STOPSIGNAL SIGTERM
ENTRYPOINT ["/pushonce"]
CMD ["proxy"]

FROM ${RUNTIME_IMAGE}
ARG REVISION=unknown
ARG RUNTIME_IMAGE
LABEL org.opencontainers.image.title="orders" \
      org.opencontainers.image.description="Sends each order to a supplier once" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.base.name="${RUNTIME_IMAGE}"
COPY --from=program /app /app
USER 65532:65532
# Exec form, because a shell would not pass SIGTERM on.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/app"]
