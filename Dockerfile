# docker build --pull -t moldau .
# The tag of Go names no patch, so --pull builds with the newest one and its security fixes.
FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download && go install github.com/google/go-licenses/v2@v2.0.1
COPY . .
RUN mkdir /licenses && cp LICENSE /licenses && deploy/release/licenses.sh linux >/licenses/THIRD_PARTY_LICENSES
ARG TARGETOS TARGETARCH VERSION=development
RUN GOOS=$TARGETOS GOARCH=$TARGETARCH make build build-iceberg VERSION=$VERSION

# The Kafka modules of Testcontainers call, edit and source the files of the images of Apache Kafka and
# Confluent. Group 0 may write what the user may, because OpenShift chooses another user.
FROM --platform=$BUILDPLATFORM busybox:1.37-musl AS files
COPY deploy/image /image
RUN set -e; cd /image; chmod 755 bash entrypoint kafka-run kafka-storage kafka-topics zookeeper-server-start; \
    mkdir -p /root-owned/bin /root-owned/usr/local/bin /root-owned/etc/moldau /root-owned/etc/kafka/docker \
      /root-owned/var/empty /confluent/docker /data/moldau /data/kafka/data; \
    cp bash /root-owned/bin; \
    cp entrypoint kafka-storage zookeeper-server-start /root-owned/usr/local/bin; \
    for dir in bin usr/bin opt/kafka/bin opt/bitnami/kafka/bin; do \
      mkdir -p /root-owned/$dir; \
      cp kafka-topics /root-owned/$dir; \
      cp kafka-topics /root-owned/$dir/kafka-topics.sh; \
    done; \
    cp server.properties /root-owned/etc/moldau; \
    cp kafka-run /root-owned/etc/kafka/docker/run; \
    cp kafka-run /confluent/docker/run; \
    cp kafka-run /confluent/docker/launch; \
    for name in bash-config configure ensure; do echo '#!/bin/sh' >/confluent/docker/$name; done; \
    chmod -R 775 /confluent /data

FROM busybox:1.37-musl
COPY --from=files /root-owned /
COPY --from=files --chown=65532:0 /confluent /etc/confluent
COPY --from=files --chown=65532:0 /data /var/lib
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /licenses /usr/share/licenses/moldau
COPY --from=build /src/bin/moldau* /usr/local/bin/
# This variable turns on the broker's advice about volumes.
ENV container=oci HOME=/tmp
USER 65532:65532
WORKDIR /var/lib/moldau
VOLUME /var/lib/moldau
EXPOSE 9092 9644
# Without arguments, the entry point starts the broker.
ENTRYPOINT ["entrypoint"]
