# The images of `cargo xtask image`, for Podman, Buildah or Docker:
#   podman build --target kgents    -t kgents.invalid/kgents:0.1.0 .
#   podman build --target toolchain -t kgents.invalid/kgents:0.1.0-toolchain .
#   podman build --target sidecar   -t kgents.invalid/kgents:0.1.0-sidecar .
FROM docker.io/library/rust:1.100-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends libcap2-bin
WORKDIR /src
COPY . .
RUN cargo xtask image \
 && mkdir /kgents /toolchain /sidecar \
 && tar -C /kgents -xf target/images/layers/base.tar \
 && tar -C /kgents -xf target/images/layers/binary.tar \
 && tar -C /toolchain -xf target/images/layers/toolchain.tar \
 && tar -C /sidecar -xf target/images/layers/sidecar.tar \
 && setcap cap_net_bind_service=p /kgents/usr/local/bin/kgents

FROM scratch AS sidecar
COPY --from=build /sidecar /
ENV KGENTS_DATA=/var/lib/kgents/data
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/kgents-sidecar"]

FROM scratch AS kgents
COPY --from=build /kgents /
ENV PATH=/usr/local/bin HOME=/var/lib/kgents KGENTS_DATA=/var/lib/kgents/data XDG_CACHE_HOME=/usr/share USER=kgents
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/kgents"]

FROM kgents AS toolchain
COPY --from=build /toolchain /
