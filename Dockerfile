# docker build -t moldau .
FROM --platform=$BUILDPLATFORM golang:1.26 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETOS TARGETARCH VERSION=development
RUN GOOS=$TARGETOS GOARCH=$TARGETARCH make build VERSION=$VERSION && mkdir /data

FROM gcr.io/distroless/static-debian12:nonroot
COPY --from=build /src/bin/moldau /usr/local/bin/moldau
COPY --from=build --chown=65532:65532 /data /var/lib/moldau
# A file has the lowest precedence, so KAFKA_* and MOLDAU_* variables override these defaults.
COPY deploy/container.properties /etc/moldau/server.properties
USER 65532:65532
WORKDIR /var/lib/moldau
VOLUME /var/lib/moldau
EXPOSE 9092 9644
ENTRYPOINT ["moldau"]
CMD ["serve", "--config", "/etc/moldau/server.properties"]
