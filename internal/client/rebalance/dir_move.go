package rebalance

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// DirMove moves replicas of one topic between the log directories of a broker (KIP-113).
type DirMove struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
	Broker     int32   `json:"nodeId"`
	Dir        string  `json:"logDir"`
}

func (m DirMove) partitionSet() (set kadm.TopicsSet) {
	set.Add(m.Topic, m.Partitions...)
	return set
}

// CheckDirMove returns an error unless the broker has the directory and the replicas. It replaces m.Dir
// with the broker's spelling of the path.
func CheckDirMove(ctx context.Context, cl *admin.Client, m *DirMove) error {
	if _, err := cl.SelectPartitions(ctx, []string{m.Topic}, m.Partitions); err != nil {
		return err
	}
	dirs, err := cl.DescribeLogDirs(ctx, []int32{m.Broker}, m.partitionSet())
	if err != nil {
		return err
	}
	var present []int32
	var paths []string
	for _, dir := range dirs {
		paths = append(paths, dir.Path)
		for _, r := range dir.Replicas {
			present = append(present, r.Partition)
		}
	}
	if missing := without(m.Partitions, present); len(missing) > 0 {
		return &admin.Error{
			Message: fmt.Sprintf("broker %d has no replica of %s-%d", m.Broker, m.Topic, missing[0]),
			Hint:    "see: moldau topic describe " + humanize.ShellWord(m.Topic),
		}
	}
	dir, ok := config.FindLogDir(paths, m.Dir)
	if !ok {
		return &admin.Error{
			Message: fmt.Sprintf("broker %d has no log directory %s", m.Broker, m.Dir),
			Hint:    "list them with: moldau cluster log-dirs",
		}
	}
	m.Dir = dir
	return nil
}

// MoveBetweenDirs starts a move and waits until it has finished, calling onProgress meanwhile. If ctx
// ends, the move continues. A move to a replica's current directory cancels an earlier one.
func MoveBetweenDirs(ctx context.Context, cl *admin.Client, m DirMove, onProgress func(Progress)) error {
	var req kadm.AlterReplicaLogDirsReq
	req.Add(m.Dir, m.partitionSet())
	results, err := cl.Kadm.AlterBrokerReplicaLogDirs(ctx, m.Broker, req)
	if err != nil {
		return admin.Translate(err)
	}
	for _, r := range results.Sorted() {
		if r.Err != nil {
			return admin.TranslateError(r.Err, m.Topic, fmt.Sprintf("partition %d", r.Partition))
		}
	}
	// A copy may not be listed at once. If none is listed for metadataDelayMax, the move has
	// stopped.
	for lastActive := time.Now(); time.Since(lastActive) < metadataDelayMax; {
		dirs, err := cl.DescribeLogDirs(ctx, []int32{m.Broker}, m.partitionSet())
		if err != nil {
			return err
		}
		p, isCopying := m.progress(dirs)
		onProgress(p)
		if p.MovesDone == p.Moves {
			return nil
		}
		if isCopying {
			lastActive = time.Now()
		}
		if err := env.Sleep(ctx, env.RealClock{}, applyInterval); err != nil {
			return err
		}
	}
	return &admin.Error{
		Message: fmt.Sprintf("broker %d has stopped moving replicas to %s before all had arrived", m.Broker, m.Dir),
		Hint:    fmt.Sprintf("the move was cancelled or has failed; see: moldau debug logs --node %d", m.Broker),
	}
}

func (m DirMove) progress(dirs []admin.LogDir) (p Progress, isCopying bool) {
	p.Moves = len(m.Partitions)
	for _, dir := range dirs {
		for _, r := range dir.Replicas {
			// A future replica is the copy that is being made in the new directory.
			isArrived := dir.Path == m.Dir && !r.IsFuture
			isCopying = isCopying || (dir.Path == m.Dir && r.IsFuture)
			if isArrived {
				p.MovesDone++
			}
			if !r.IsFuture {
				p.Bytes += r.Bytes
			}
			if dir.Path == m.Dir {
				p.BytesDone += r.Bytes
			}
		}
	}
	return p, isCopying
}
