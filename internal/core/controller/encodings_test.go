package controller

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/testkit/golden"
)

func TestEncodings(t *testing.T) {
	t.Parallel()
	report := golden.Sample[partitionReport]()
	golden.Fill(&report.key)
	golden.Fill(&report.leaderEpoch)
	var heartbeat kmsg.BrokerHeartbeatRequest
	setLogReports(&heartbeat, []partitionReport{*report})
	registration := Registration{
		Static:      map[string]string{minISRKey: "2"},
		Synced:      SyncedLogs{Epoch: 7, Topics: map[ident.TopicID]bool{{2}: true, {1}: true}},
		StaticUsers: []config.StaticUser{{Name: "alice"}, {Name: "bob", YieldsToStored: true}},
	}.Request()
	golden.Check(t, golden.Encodings{
		"CommitRemoteLogs request":  RemoteCommitRequest(1, 2, golden.Sample[staterecord.RemoteCommit]()).Body,
		"CommitRemoteLogs response": golden.JSON[[]staterecord.RemoteCommitResult](),
		"ReportLostHistory":         golden.Sample[LostHistory]().Request(1, 2).Body,
		"DeclareUsers":              golden.Sample[UserDeclaration]().Request().Body,
		"users of a declaration":    golden.JSON[[]staterecord.Setting](),
		"SettingsTag":               wire.TaggedField(&registration.UnknownTags, wire.SettingsTag),
		"SyncedLogsTag":             wire.TaggedField(&registration.UnknownTags, wire.SyncedLogsTag),
		"LogReportsTag":             wire.TaggedField(&heartbeat.UnknownTags, wire.LogReportsTag),
	})
}
