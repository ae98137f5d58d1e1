package clustertime

import (
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

// timeTag is the tagged field of BrokerRegistration and BrokerHeartbeat that holds a reading in the
// request and a verdict in the response. Times are INT64 Unix milliseconds.
const timeTag = 10040

// verdict is the active controller's comparison of the clocks.
type verdict struct {
	clocks int
	// unchecked means that no second clock is to be expected: the cluster has a single broker, or the
	// others run an earlier release.
	unchecked bool
	// earliest and latest are the lower and the upper median. They are equal if clocks is odd.
	earliest, latest time.Time
	controller       time.Time // the controller's own clock
	dedicatedNode    int32     // the controller's node ID if it is no broker, and otherwise -1
}

func (v verdict) isConfirmed() bool { return v.clocks > 1 && agree(v.earliest, v.latest) }

func (v verdict) encode() []byte {
	b := kbin.AppendInt32(nil, int32(v.clocks))
	b = kbin.AppendBool(b, v.unchecked)
	b = kbin.AppendInt64(b, v.earliest.UnixMilli())
	b = kbin.AppendInt64(b, v.latest.UnixMilli())
	b = kbin.AppendInt64(b, v.controller.UnixMilli())
	return kbin.AppendInt32(b, v.dedicatedNode)
}

func parseVerdict(tags *kmsg.Tags) (v verdict, ok bool) {
	r := kbin.Reader{Src: findTag(tags)}
	v.clocks = int(r.Int32())
	v.unchecked = r.Bool()
	v.earliest = time.UnixMilli(r.Int64())
	v.latest = time.UnixMilli(r.Int64())
	v.controller = time.UnixMilli(r.Int64())
	v.dedicatedNode = r.Int32()
	return v, r.Ok()
}

// AddReading adds the time of the broker's own clock to its registration or heartbeat.
func AddReading(req kmsg.Request, local time.Time) {
	_, tags := requestTags(req)
	tags.Set(timeTag, kbin.AppendInt64(nil, local.UnixMilli()))
}

// parseReading returns the zero time if there is no reading.
func parseReading(tags *kmsg.Tags) time.Time {
	r := kbin.Reader{Src: findTag(tags)}
	ms := r.Int64()
	if !r.Ok() {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

func findTag(tags *kmsg.Tags) (value []byte) {
	tags.Each(func(tag uint32, b []byte) {
		if tag == timeTag {
			value = b
		}
	})
	return value
}

// requestTags returns the sender and the tagged fields of a registration or heartbeat.
func requestTags(req kmsg.Request) (moldau.BrokerID, *kmsg.Tags) {
	if registration, ok := req.(*kmsg.BrokerRegistrationRequest); ok {
		return moldau.BrokerID(registration.BrokerID), &registration.UnknownTags
	}
	heartbeat := req.(*kmsg.BrokerHeartbeatRequest)
	return moldau.BrokerID(heartbeat.BrokerID), &heartbeat.UnknownTags
}

// acceptedTags returns the tagged fields of a response that accepts a registration or heartbeat, and
// nil for any other response.
func acceptedTags(resp kmsg.Response) *kmsg.Tags {
	switch resp := resp.(type) {
	case *kmsg.BrokerRegistrationResponse:
		if resp.ErrorCode == int16(moldau.None) {
			return &resp.UnknownTags
		}
	case *kmsg.BrokerHeartbeatResponse:
		if resp.ErrorCode == int16(moldau.None) {
			return &resp.UnknownTags
		}
	}
	return nil
}
