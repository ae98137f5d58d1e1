package api

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/wire"
)

func TestReplicaFaultsShowOnlyWhatTheCallerMayDescribe(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 2)
	for _, p := range h.Partitions.All() {
		if p.Name.Topic == "t" && p.Name.Partition == 1 {
			p.Fail(errors.New("/data is gone"))
		}
	}
	for denied, want := range map[access.Resource]string{
		access.Group:   `[{"topic":"t","partition":1,"offline":true,"reason":"/data is gone"}]`,
		access.Cluster: `[{"topic":"t","partition":1,"offline":true}]`,
		access.Topic:   "null",
	} {
		h.auth.deny = func(a access.Action) bool { return a.Resource == denied }
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.UnknownTags.Set(wire.ReplicaFaultsTag, []byte{1})
		resp := call[*kmsg.DescribeLogDirsResponse](h, req, 4)
		got := string(wire.TaggedField(&resp.UnknownTags, wire.ReplicaFaultsTag))
		if got != want || len(resp.Dirs) > 0 {
			t.Errorf("without access to the %s: got %s and %d directories, want %s", denied, got, len(resp.Dirs), want)
		}
	}
}

func TestWarningsNeedPermissionToDescribeTheCluster(t *testing.T) {
	h := newHarness(t)
	h.Warnings = func() []string { return []string{"the store is down"} }
	for denied, want := range map[access.Resource]string{access.Topic: `["the store is down"]`, access.Cluster: ""} {
		h.auth.deny = func(a access.Action) bool { return a.Resource == denied }
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.UnknownTags.Set(wire.WarningsTag, []byte{1})
		resp := call[*kmsg.DescribeLogDirsResponse](h, req, 4)
		if got := string(wire.TaggedField(&resp.UnknownTags, wire.WarningsTag)); got != want {
			t.Errorf("without access to the %s: got %q, want %q", denied, got, want)
		}
	}
}
