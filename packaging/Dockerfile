# Builds the agent on Debian, for any system with Docker, podman or buildah. At the top of the checkout:
#
#   docker build -f packaging/Dockerfile --target binary -o build .     the static binary, build/agent
#   docker build -f packaging/Dockerfile -t agent .                     the image of a node
ARG BASE=docker.io/library/debian:12

FROM $BASE AS build
WORKDIR /src
COPY packaging/deps packaging/compiler packaging/
RUN packaging/deps image
COPY . .
RUN make -j"$(nproc)" B=/build SYMBOLS=-g1 >/dev/null && \
    packaging/make-image /build/agent >/image.tar && mkdir /image && tar -C /image -xf /image.tar

FROM scratch AS binary
COPY --from=build /build/agent /agent

# The settings below are those of make-image.
FROM scratch
COPY --from=build /image /
ENV PATH=/usr/bin HOME=/root
VOLUME /var/lib/agent
EXPOSE 7575/tcp 7946/tcp 7946/udp
ENTRYPOINT ["/usr/bin/agent"]
CMD ["serve", "--config", "/etc/agent/agent.conf"]
