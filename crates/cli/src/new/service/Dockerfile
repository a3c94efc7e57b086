FROM rust:1.100-trixie AS build
WORKDIR /services/%name%
%copy_clone%COPY . .
RUN cargo build --release --no-default-features --features cloud && cp target/release/%name% /app

FROM gcr.io/distroless/cc-debian13:nonroot
COPY --from=build /app /app
# Exec form, because a shell would not pass SIGTERM on.
ENTRYPOINT ["/app"]
