// Package tieradmin describes a cluster's tiered storage, repairs its objects, and attaches topics whose
// records are already there. It never reads the bucket itself, as package tiertool does.
//
// The operations follow the conventions of package admin, whose client they take.
package tieradmin

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
)

// Status describes both tiers of one partition. End offsets are exclusive. A pointer is nil if
// the partition's leader did not report the value.
type Status struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// ReadOnly is set if the cluster does not own the topic's objects, and so uploads and deletes none.
	ReadOnly bool `json:"readOnly"`

	Start      *int64 `json:"startOffset"`
	LocalStart *int64 `json:"localStartOffset"` // on the leader
	RemoteEnd  int64  `json:"remoteEndOffset"`
	End        *int64 `json:"endOffset"`

	RemoteSegments int    `json:"remoteSegments"`
	RemoteBytes    int64  `json:"remoteBytes"` // as retention.bytes counts them
	StoredBytes    int64  `json:"storedBytes"` // RemoteBytes after compression
	LocalBytes     *int64 `json:"localBytes"`  // on the leader
	// Unuploaded is the number of offsets that exist only on the brokers.
	Unuploaded *int64 `json:"unuploadedRecords"`
	// NewestRemoteTimestamp is the highest timestamp of the last remote segment in Unix milliseconds,
	// or -1.
	NewestRemoteTimestamp moldau.Timestamp `json:"newestRemoteTimestamp"`
}

// Statuses describes the partitions of a tiered topic, or with an empty name those of all tiered
// topics, in the order of topic and partition. The result is empty for a topic that is not tiered.
func Statuses(ctx context.Context, cl *admin.Client, topic string) ([]Status, error) {
	logs, err := cl.RemoteLogs(ctx, topic, false /* withSegments */)
	logs = slices.DeleteFunc(logs, func(l admin.RemoteLogInfo) bool { return !l.Tiered })
	if err != nil {
		return []Status{}, err
	}
	if len(logs) == 0 {
		return []Status{}, nil
	}
	var names []string
	for _, l := range logs {
		names = append(names, l.Topic)
	}
	details, err := cl.TopicMetadata(ctx, slices.Compact(names)...)
	if err != nil {
		return nil, err
	}
	// The status is needed most when some leaders are unavailable, so their errors are ignored.
	partitions := map[string][]int32{}
	details.EachPartition(func(p kadm.PartitionDetail) {
		if p.Leader >= 0 {
			partitions[p.Topic] = append(partitions[p.Topic], p.Partition)
		}
	})
	// OptionalOffsets omits the offsets that the leaders do not report in time.
	starts := cl.OptionalOffsets(ctx, partitions, admin.TimestampEarliest)
	localStarts := cl.OptionalOffsets(ctx, partitions, admin.TimestampEarliestLocal)
	ends := cl.OptionalOffsets(ctx, partitions, admin.TimestampLatest)
	sizes := cl.LogSizes(ctx, details.Sorted()...)

	statuses := make([]Status, len(logs))
	for i, l := range logs {
		s := Status{
			Topic:                 l.Topic,
			Partition:             l.Partition,
			RemoteEnd:             int64(l.End),
			RemoteSegments:        l.SegmentCount,
			RemoteBytes:           l.Bytes,
			StoredBytes:           l.StoredBytes,
			Start:                 starts.Lookup(l.Topic, l.Partition),
			LocalStart:            localStarts.Lookup(l.Topic, l.Partition),
			End:                   ends.Lookup(l.Topic, l.Partition),
			LocalBytes:            sizes.Lookup(l.Topic, l.Partition),
			NewestRemoteTimestamp: l.LastTimestamp,
			ReadOnly:              l.ReadOnly,
		}
		if s.Start != nil && s.End != nil {
			s.Unuploaded = new(max(*s.End-max(s.RemoteEnd, *s.Start), 0))
		}
		statuses[i] = s
	}
	return statuses, nil
}

// RemoteStorage is the location of a cluster's tiered storage. URL is empty if it has none.
type RemoteStorage struct {
	URL             string
	Endpoint        string
	Region          string
	AddressingStyle string
	Encryption      string
	KMSKey          string
	StorageClass    string
}

// DescribeRemoteStorage returns the remote storage that one of the brokers is configured with.
func DescribeRemoteStorage(ctx context.Context, cl *admin.Client) (RemoteStorage, error) {
	brokers, err := cl.Kadm.ListBrokers(ctx)
	if err != nil {
		return RemoteStorage{}, admin.Translate(err)
	}
	if len(brokers) == 0 {
		return RemoteStorage{}, &admin.Error{Message: "the cluster has no active broker", Hint: "moldau cluster health"}
	}
	entries, err := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker,
		strconv.Itoa(int(brokers[0].NodeID)), nil /* keys */, false /* withDefaults */)
	values := map[string]string{}
	for _, e := range entries {
		if e.Value != nil {
			values[e.Key] = *e.Value
		}
	}
	return RemoteStorage{
		URL:             values[config.RemoteStorageURLKey],
		Endpoint:        values["moldau.remote.storage.endpoint"],
		Region:          values["moldau.remote.storage.region"],
		AddressingStyle: values["moldau.remote.storage.addressing.style"],
		Encryption:      values["moldau.remote.storage.encryption"],
		KMSKey:          values["moldau.remote.storage.kms.key.id"],
		StorageClass:    values["moldau.remote.storage.class"],
	}, err
}
