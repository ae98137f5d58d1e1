package controller

import (
	"encoding/json"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// CommitRemoteLogs applies a leader's changes to remote logs, which list the partitions' segments
// in remote storage. It applies each one atomically and in order. It also removes the tombstones of
// deleted topics whose objects are gone (docs/internals/tiers-and-backups.md). The caller has
// checked the broker epoch of sender. Repeating a committed change succeeds. The error codes of a change are:
//
//   - UNKNOWN_TOPIC_ID and UNKNOWN_TOPIC_OR_PARTITION
//   - FENCED_LEADER_EPOCH or NOT_LEADER_OR_FOLLOWER if the sender does not lead in that epoch
//   - INVALID_CONFIG if the topic does not have tiered storage
//   - OFFSET_OUT_OF_RANGE if a new segment begins before the end of the remote log, or if one that
//     gets another index is not in it
//   - INVALID_REQUEST if the change is malformed
func CommitRemoteLogs(
	im *metadata.Image, sender ident.BrokerID, commit *staterecord.RemoteCommit,
) (results []staterecord.RemoteCommitResult, recs []staterecord.Record) {
	for _, c := range commit.Changes {
		changed, code := changeRemoteLog(im, sender, c)
		if code != errcode.None {
			results = append(results, staterecord.RemoteCommitResult{Code: code})
			continue
		}
		if len(changed) > 0 {
			recs = append(recs, changed...)
			im, _ /* delta */ = im.Apply(im.Offset(), im.Epoch(), changed) // for a later change of this partition
		}
		results = append(results, staterecord.RemoteCommitResult{Version: im.RemoteLog(c.Topic, c.Partition).Version()})
	}
	for _, id := range commit.Cleaned {
		if im.RemoteTombstone(id) != nil {
			recs = append(recs, &staterecord.RemoveRemoteTombstone{TopicID: id})
			recs = append(recs, forgetOwnership(im, id)...)
		}
	}
	// Owner has the broker's findings about which cluster owns the objects.
	if commit.Owner != nil {
		recs = append(recs, ChangeOwner(im, commit.Owner)...)
	}
	return results, recs
}

// changeRemoteLog returns the records for c, or none if it has been committed already.
func changeRemoteLog(
	im *metadata.Image, sender ident.BrokerID, c metadata.RemoteLogChange,
) ([]staterecord.Record, errcode.Code) {
	if code := checkRemoteWriter(im, sender, c); code != errcode.None {
		return nil, code
	}
	log := im.RemoteLog(c.Topic, c.Partition)
	if c.Reindex {
		return reindexSegment(log, c)
	}
	for _, s := range c.Append {
		// Garbage collection relies on a leader committing only objects of its own epoch.
		if s.Epoch != c.LeaderEpoch {
			return nil, errcode.InvalidRequest
		}
	}
	segments, code := newSegments(log, c.Append)
	if code != errcode.None {
		return nil, code
	}
	// The change neither appends a segment nor advances the log start offset, so it is a
	// repetition.
	if len(segments) == 0 && c.Start <= log.Start() {
		return nil, errcode.None
	}
	c.Append = segments
	return []staterecord.Record{&staterecord.RemoteLog{RemoteLogChange: c, Version: log.Version() + 1}}, errcode.None
}

// reindexSegment returns the records for a segment whose object was uploaded again with the same
// batches but another index. They rewrite the whole log, which is costly but rare, and needs no
// record type of its own.
func reindexSegment(log *metadata.RemoteLog, c metadata.RemoteLogChange) ([]staterecord.Record, errcode.Code) {
	if len(c.Append) != 1 {
		return nil, errcode.InvalidRequest
	}
	segment := c.Append[0]
	switch {
	// HasObject ignores the index of a segment, and Contains compares that too.
	case !log.HasObject(segment):
		return nil, errcode.OffsetOutOfRange
	case !log.At(log.Find(segment.Base)).SameBatches(segment):
		return nil, errcode.InvalidRequest
	case log.Contains(segment):
		return nil, errcode.None
	}
	var recs []staterecord.Record
	for page := range log.Pages(metadata.SegmentsPerRecord) {
		page.Topic = c.Topic
		page.Partition = c.Partition
		page.LeaderEpoch = c.LeaderEpoch
		if i := slices.IndexFunc(page.Append, segment.SameObject); i >= 0 {
			page.Append[i] = segment // each page has its own copy of the segments
		}
		// The first record clears the log, and together they append all its segments again.
		recs = append(recs, &staterecord.RemoteLog{
			RemoteLogChange: page,
			Version:         log.Version() + 1,
			Clear:           len(recs) == 0,
		})
	}
	return recs, errcode.None
}

// checkRemoteWriter checks that sender may make the change c.
func checkRemoteWriter(im *metadata.Image, sender ident.BrokerID, c metadata.RemoteLogChange) errcode.Code {
	t := im.TopicByID(c.Topic)
	switch {
	case t == nil:
		return errcode.UnknownTopicID
	case c.Partition < 0 || int(c.Partition) >= len(t.Partitions):
		return errcode.UnknownTopicOrPartition
	case c.LeaderEpoch != t.Partitions[c.Partition].LeaderEpoch:
		return errcode.FencedLeaderEpoch
	case sender != t.Partitions[c.Partition].Leader:
		return errcode.NotLeaderOrFollower
	case !im.Tiered(t.Name):
		return errcode.InvalidConfig
	case !isWellFormed(c):
		return errcode.InvalidRequest
	}
	return errcode.None
}

// isWellFormed reports whether the segments and the epochs of c are in order and do not overlap.
func isWellFormed(c metadata.RemoteLogChange) bool {
	end := moldau.Offset(0)
	for _, s := range c.Append {
		if s.Base < end || s.End <= s.Base {
			return false
		}
		end = s.End
	}
	for i := 1; i < len(c.Epochs); i++ {
		if c.Epochs[i].Epoch <= c.Epochs[i-1].Epoch || c.Epochs[i].Start < c.Epochs[i-1].Start {
			return false
		}
	}
	return true
}

// newSegments returns segments without the ones at the front that log already has.
func newSegments(log *metadata.RemoteLog, segments []metadata.RemoteSegment) ([]metadata.RemoteSegment, errcode.Code) {
	for i := len(segments) - 1; i >= 0; i-- {
		if log.Contains(segments[i]) { // earlier ones are there too, unless they have expired
			segments = segments[i+1:]
			break
		}
	}
	if len(segments) > 0 && segments[0].Base < log.End() {
		return nil, errcode.OffsetOutOfRange
	}
	return segments, errcode.None
}

// RemoteCommitRequest returns the request with which a broker sends commit to the active controller.
func RemoteCommitRequest(
	broker ident.BrokerID, epoch ident.BrokerEpoch, commit *staterecord.RemoteCommit,
) *wire.PrivateRequest {
	encoded, _ := json.Marshal(commit) // integers and UUIDs always encode
	req := wire.NewPrivateRequest(wire.CommitRemoteLogs, encoded)
	req.Broker, req.Epoch = broker, epoch
	return req
}

// RemoteCommitResults returns the outcome of each of the n changes of a RemoteCommitRequest. ok is
// false if their outcome is unknown.
func RemoteCommitResults(resp *wire.PrivateResponse, n int) (results []staterecord.RemoteCommitResult, ok bool) {
	if code := errcode.Code(resp.ErrorCode); code != errcode.None {
		for range n {
			results = append(results, staterecord.RemoteCommitResult{Code: code})
		}
		return results, code != errcode.RequestTimedOut
	}
	err := json.Unmarshal(resp.Body, &results)
	return results, err == nil && len(results) == n
}

// serveRemoteCommit executes an encoded RemoteCommit, and returns the encoded response.
func serveRemoteCommit(
	im *metadata.Image, sender ident.BrokerID, encoded []byte,
) ([]byte, errcode.Code, []staterecord.Record) {
	var commit staterecord.RemoteCommit
	if wire.UnmarshalStrict(encoded, &commit) != nil {
		return nil, errcode.InvalidRequest, nil
	}
	results, recs := CommitRemoteLogs(im, sender, &commit)
	response, _ := json.Marshal(results) // integers always encode
	return response, errcode.None, recs
}
