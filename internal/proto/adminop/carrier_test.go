package adminop

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

// serveOnlyVersions answers as a broker that lacks DescribeCluster, like Kafka before 2.8.
func serveOnlyVersions(conn net.Conn) {
	defer conn.Close()
	var size uint32
	for binary.Read(conn, binary.BigEndian, &size) == nil {
		frame, _ := io.ReadAll(io.LimitReader(conn, int64(size)))
		header, _, err := wire.ParseHeader(frame)
		if err != nil {
			return
		}
		resp := kmsg.NewPtrApiVersionsResponse()
		resp.Version = header.Version
		resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{{ApiKey: int16(wire.Produce), MaxVersion: 8}}
		body := resp.AppendTo(wire.AppendResponseHeader(nil, header.Key, header.Version, header.CorrelationID))
		_, _ = conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	}
}

func TestBrokerWithoutTheCarrier(t *testing.T) {
	client, err := kgo.NewClient(kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go serveOnlyVersions(far)
		return near, nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for _, send := range []Sender{client.Request, client.SeedBrokers()[0].Request} {
		if _, err := ListWarnings.Call(t.Context(), send, None{}); !errors.Is(err, ErrUnsupported) {
			t.Errorf("got %v, want %v", err, ErrUnsupported)
		}
	}
}

// Tools of earlier releases read these bytes too. TestEncodings pins those of Response.
func TestAnnouncedPayloadHasTheBytesOfAResponse(t *testing.T) {
	for version := range kmsg.NewPtrDescribeClusterResponse().MaxVersion() + 1 {
		encode := func(payload []byte) []byte {
			carrier := Backup.Response(backupctl.Response{Data: payload}, nil)
			carrier.SetVersion(version)
			return carrier.AppendTo(nil)
		}
		for _, size := range []int{1, 127, 128, 1 << 20} {
			payload := bytes.Repeat([]byte{'x'}, size)
			if got := append(AnnouncePayload(encode(nil), size), payload...); !bytes.Equal(got, encode(payload)) {
				t.Errorf("version %d, %d bytes: the response starts with %.40x", version, size, got)
			}
		}
	}
}
