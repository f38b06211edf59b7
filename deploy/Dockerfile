# The image contains one static binary, with no shell, libraries or distribution packages to update.
#
#     docker build -f deploy/Dockerfile -t ferrolb:0.3.0 .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN CARGO_TARGET_DIR=/target hack/binary

# The image has no CA certificates, so the service account or the kubeconfig must provide one. Hostnames in FERROLB_SERVER resolve through
# /etc/hosts and DNS; NSS plugins are not supported.
FROM scratch
COPY --from=build /target/release/ferrolb /ferrolb
ENTRYPOINT ["/ferrolb"]
