package admin

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kversion"
)

// ClusterInfo summarizes the brokers, features and partition health of a cluster.
type ClusterInfo struct {
	ID              string       `json:"id"`
	Controller      int32        `json:"controller"`
	Brokers         []BrokerInfo `json:"brokers"`
	Features        []Feature    `json:"features"`
	Topics          int          `json:"topics"`
	Partitions      int          `json:"partitions"`
	UnderReplicated int          `json:"underReplicatedPartitions"`
	Offline         int          `json:"offlinePartitions"`
}

// BrokerInfo describes one broker.
type BrokerInfo struct {
	ID      int32  `json:"id"`
	Address string `json:"address"`
	Rack    string `json:"rack,omitempty"`
	// Version is the Apache Kafka version guessed from the broker's ApiVersions response, or the
	// number of supported APIs if no version matches.
	Version string `json:"version"`
}

// Feature is a finalized feature level of the cluster (KIP-584).
type Feature struct {
	Name  string `json:"name"`
	Level int16  `json:"level"`
}

// ClusterInfo describes the cluster.
func (cl *Client) ClusterInfo(ctx context.Context) (ClusterInfo, error) {
	meta, err := cl.kadm.Metadata(ctx)
	if err != nil {
		return ClusterInfo{}, TranslateError(err, "", "")
	}
	info := ClusterInfo{ID: meta.Cluster, Controller: meta.Controller, Brokers: []BrokerInfo{}, Features: []Feature{}}
	versions, err := cl.kadm.ApiVersions(ctx)
	if err != nil && len(versions) == 0 {
		return ClusterInfo{}, TranslateError(err, "", "")
	}
	for _, b := range meta.Brokers {
		v := versions[b.NodeID]
		broker := BrokerInfo{ID: b.NodeID, Address: net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))), Version: guessVersion(v)}
		if b.Rack != nil {
			broker.Rack = *b.Rack
		}
		info.Brokers = append(info.Brokers, broker)
		if raw := v.Raw(); raw != nil && len(info.Features) == 0 {
			for _, f := range raw.FinalizedFeatures {
				info.Features = append(info.Features, Feature{f.Name, f.MaxVersionLevel})
			}
		}
	}
	slices.SortFunc(info.Features, func(a, b Feature) int { return strings.Compare(a.Name, b.Name) })
	for _, d := range meta.Topics {
		t := SummarizeTopic(d)
		info.Topics++
		info.Partitions += t.Partitions
		info.UnderReplicated += t.UnderReplicated
		info.Offline += t.Offline
	}
	return info, nil
}

// guessVersion summarizes an ApiVersions response as a Kafka version or a number of APIs.
func guessVersion(v kadm.BrokerApiVersions) string {
	raw := v.Raw()
	if v.Err != nil || raw == nil {
		return "no response"
	}
	guess := kversion.FromApiVersionsResponse(raw).VersionGuess()
	if strings.HasPrefix(guess, "v") || strings.HasPrefix(guess, "at least v") {
		return guess
	}
	// VersionGuess requires every API of a release, so it would report a very old version for a
	// broker that lacks just one.
	return plural(int64(len(raw.ApiKeys)), "API")
}
