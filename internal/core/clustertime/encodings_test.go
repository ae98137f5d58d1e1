package clustertime

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	var heartbeat kmsg.BrokerHeartbeatRequest
	AddReading(&heartbeat, *golden.Sample[time.Time]())
	golden.Check(t, golden.Encodings{
		"TimeTag request":  findTag(&heartbeat.UnknownTags),
		"TimeTag response": golden.Sample[verdict]().encode(),
	})
}
