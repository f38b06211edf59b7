# One static program and nothing else: no shell, no libraries, no package of a distribution to keep up to date.
#
#     docker build -f deploy/Dockerfile -t ferrolb:0.3.0 .
FROM rust:1.95-slim-bookworm AS build
WORKDIR /src
COPY . .
RUN CARGO_TARGET_DIR=/target hack/binary

# The image holds no CA certificates, so the service account or the kubeconfig must provide one. Names in
# FERROLB_SERVER are resolved from /etc/hosts and by DNS; name services that are plugins of a libc do not work here.
FROM scratch
COPY --from=build /target/release/ferrolb /ferrolb
ENTRYPOINT ["/ferrolb"]
