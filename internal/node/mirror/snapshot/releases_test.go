package snapshot

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/failover"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/wire"
)

func reportsOf(body string) ([]failover.Report, error) {
	s := NewServer(Options{
		Env:  env.Real(),
		Self: 1,
		Request: func(context.Context, ident.BrokerID, kmsg.Request) (kmsg.Response, error) {
			return &wire.PrivateResponse{Body: []byte(body)}, nil
		},
	})
	return s.callAll(context.Background(), []ident.BrokerID{2}, request{}, opResume)
}

func TestReportsOfOtherReleases(t *testing.T) {
	const version1 = `{"report":{"logs":[],"offsets":[{"group":"g","topic":"t","partition":0,"offset":5}]}}`
	if _, err := reportsOf(version1); !errors.Is(err, errOtherRelease) {
		t.Errorf("a report of format version 1 gives %v", err)
	}
	const version2 = `{"report":{"logs":[],"groups":[{"group":"g","offsets":"AnQGAAoA"}]}}`
	if reports, err := reportsOf(version2); err != nil || len(reports[0].Groups) != 1 {
		t.Errorf("a report of format version 2 gives %v, %v", reports, err)
	}
}

func TestSourceOfFormatVersion1(t *testing.T) {
	old := adminop.Op[adminop.None, json.RawMessage]{}.Response([]byte(`{"age":0,"topics":{},"offsets":null}`), nil)
	k := newKeeperSince(time.Hour, []kmsg.Response{old})
	if err := k.commitNext(t.Context()); !errors.Is(err, ErrOlderSource) {
		t.Errorf("got %v", err)
	}
}

// The types are those with which the releases of format version 1 decode a report and a snapshot.
func TestFormatVersion1TakesNothingForEmpty(t *testing.T) {
	encoded, _ := json.Marshal(response{Report: report{Format: reportFormat}})
	var oldResponse struct{ Report struct{ Offsets []struct{} } }
	if json.Unmarshal(encoded, &oldResponse) == nil {
		t.Errorf("the report %s looks like one without groups", encoded)
	}

	type oldSnapshot struct {
		Topics map[string]struct{ TopicID ident.TopicID }
	}
	resp := adminop.TakeSnapshot.Response(mirrorctl.Snapshot{Compressed: []byte{1}}, nil)
	_, err := adminop.Op[adminop.None, oldSnapshot]{}.ParseResponse(resp)
	if !strings.Contains(fmt.Sprint(err), "upgrade this cluster") {
		t.Errorf("a snapshot gives %v", err)
	}
}
