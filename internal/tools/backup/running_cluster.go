package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/replication/backupsession"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Transport sends a request to a broker and returns its response. For ident.NoBroker it chooses the
// broker. It must be safe for concurrent use.
type Transport func(ctx context.Context, broker ident.BrokerID, req kmsg.Request) (kmsg.Response, error)

const (
	// sendAttemptsMax limits how often a request that can be repeated is sent, in case its connection
	// breaks.
	sendAttemptsMax = 3
	// closeTimeout limits the time spent ending sessions. A broker ends a forgotten one itself.
	closeTimeout = 5 * time.Second
	// keepAliveInterval is the time between requests that extend the sessions of idle brokers.
	keepAliveInterval = backupsession.IdleTimeout / 8
)

// runningCluster is a source that reads each partition from the broker that led it when the backup
// took its snapshot: the cluster's metadata and the end offset of every partition. It has a session
// on every broker, which keeps compaction and retention away from the files of these logs.
type runningCluster struct {
	env       env.Env
	transport Transport
	state     snapshot
	responded bool                          // the cluster has answered the request of discover
	brokers   []ident.BrokerID              // those that were running
	sessions  map[ident.BrokerID]ident.UUID // not modified after openSessions
	// stopKeepAlive, if not nil, ends the goroutines that extend the sessions and waits for them.
	stopKeepAlive func()
}

// discover reads the cluster's ID and its running brokers.
func (c *runningCluster) discover(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // not null, which would mean all topics
	r, err := c.transport(ctx, ident.NoBroker, req)
	if err != nil {
		// After an interruptedError the backup may start again. A fatalError ends it.
		return &interruptedError{err}
	}
	c.responded = true
	resp := r.(*kmsg.MetadataResponse)
	if resp.ClusterID == nil || len(resp.Brokers) == 0 {
		return &interruptedError{errors.New("the cluster has no running broker")}
	}
	c.state.clusterID = *resp.ClusterID
	for _, b := range resp.Brokers {
		c.brokers = append(c.brokers, ident.BrokerID(b.NodeID))
	}
	return nil
}

// openSessions opens a session on every broker and keeps them alive until close.
func (c *runningCluster) openSessions(ctx context.Context) error {
	responses, err := c.callAll(ctx, backupctl.Request{Op: backupctl.OpOpen})
	c.sessions = make(map[ident.BrokerID]ident.UUID)
	for i, resp := range responses {
		if !resp.Session.IsZero() {
			c.sessions[c.brokers[i]] = resp.Session
		}
	}
	if err != nil {
		return err
	}
	tasks := env.NewTasks(ctx, c.env)
	c.stopKeepAlive = tasks.Stop
	tasks.Go("backup keep-alive", func(ctx context.Context) {
		// Each broker has its own loop, so that a silent one does not cost the others their sessions.
		workers := len(c.brokers)
		_ = c.env.Parallel("backup keep-alive", len(c.brokers), workers, func(i int) error {
			c.keepAlive(ctx, c.brokers[i])
			return nil
		})
	})
	return nil
}

// keepAlive extends the session on a broker until ctx is done.
func (c *runningCluster) keepAlive(ctx context.Context, broker ident.BrokerID) {
	for env.Sleep(ctx, c.env.Clock, keepAliveInterval) == nil {
		// The next read reports a session that has ended.
		_, _ = c.call(ctx, broker, backupctl.Request{Op: backupctl.OpKeepAlive})
	}
}

func (c *runningCluster) close() {
	if c.stopKeepAlive != nil {
		c.stopKeepAlive()
	}
	if len(c.sessions) > 0 {
		ctx, cancel := env.WithTimeout(context.Background(), c.env.Clock, closeTimeout)
		defer cancel()
		_, _ = c.callAll(ctx, backupctl.Request{Op: backupctl.OpClose}) // or the sessions expire
	}
}

// call runs an operation in the session on a broker.
func (c *runningCluster) call(
	ctx context.Context, broker ident.BrokerID, req backupctl.Request,
) (resp backupctl.Response, err error) {
	req.Session = c.sessions[broker]
	attempts := 1
	if req.Op == backupctl.OpList || req.Op == backupctl.OpRead {
		attempts = sendAttemptsMax
	}
	send := func(ctx context.Context, r kmsg.Request) (kmsg.Response, error) { return c.transport(ctx, broker, r) }
	for range attempts {
		resp, err = adminop.Backup.Call(ctx, send, req)
		if err == nil {
			break
		}
		if adminop.CodeOf(err) == errcode.ClusterAuthorizationFailed {
			return resp, &fatalError{fmt.Errorf("broker %d: not authorized: a backup reads all records and "+
				"credentials, so its principal needs the DESCRIBE and CLUSTER_ACTION permissions on the cluster",
				broker)}
		}
		if errors.Is(err, adminop.ErrUnsupported) || errors.As(err, new(*adminop.Error)) {
			return resp, &fatalError{fmt.Errorf("broker %d: %w", broker, err)}
		}
	}
	if err != nil {
		return resp, &interruptedError{fmt.Errorf("broker %d: %w", broker, err)}
	}
	err = fmt.Errorf("broker %d: %s", broker, resp.Error)
	switch {
	case resp.Error == "":
		return resp, nil
	case resp.Cause == backupctl.NoFile:
		return resp, fmt.Errorf("broker %d: %s: %w", broker, req.File, fs.ErrNotExist)
	case resp.Cause == backupctl.Unreadable: // only this partition is missing from the backup
		return resp, err
	}
	return resp, &interruptedError{err}
}

// callAll runs an operation on all brokers at once, and waits for all of them even if one fails. The
// responses are in the order of c.brokers.
func (c *runningCluster) callAll(ctx context.Context, req backupctl.Request) ([]backupctl.Response, error) {
	responses := make([]backupctl.Response, len(c.brokers))
	errs := make([]error, len(c.brokers))
	workers := len(c.brokers)
	_ = c.env.Parallel("backup request", len(c.brokers), workers, func(i int) error { // errs has the errors
		responses[i], errs[i] = c.call(ctx, c.brokers[i], req)
		return nil
	})
	for _, err := range errs {
		if err != nil {
			return responses, err
		}
	}
	return responses, nil
}

func (c *runningCluster) snapshot() *snapshot { return &c.state }

func (c *runningCluster) list(ctx context.Context, l sourceLog) (backupctl.Listing, error) {
	if l.broker == ident.NoBroker { // no running broker has files of the log
		return backupctl.Listing{}, nil
	}
	resp, err := c.call(ctx, l.broker, backupctl.Request{Op: backupctl.OpList, Log: l.ID})
	return resp.Listing, err
}

func (c *runningCluster) read(
	ctx context.Context, l sourceLog, name string, position int64, _ []byte,
) ([]byte, error) {
	resp, err := c.call(ctx, l.broker, backupctl.Request{
		Op:       backupctl.OpRead,
		Log:      l.ID,
		File:     name,
		Position: position,
	})
	return resp.Data, err
}

// release tells the broker that l will not be read again. corruption describes what the copy has
// found corrupt, if anything. The broker then replaces the log with a copy of another replica.
func (c *runningCluster) release(ctx context.Context, l sourceLog, corruption string) {
	if l.broker != ident.NoBroker {
		req := backupctl.Request{Op: backupctl.OpRelease, Log: l.ID, Corruption: corruption}
		_, _ = c.call(ctx, l.broker, req) // close releases it too
	}
}

func (c *runningCluster) currentMetadata(ctx context.Context) (*metadata.Image, error) {
	return c.fetchMetadata(ctx, 0 /* end */)
}

// fetchMetadata returns an image that includes the entries below end and all that the active
// controller has committed.
func (c *runningCluster) fetchMetadata(ctx context.Context, end moldau.Offset) (*metadata.Image, error) {
	committed, err := c.committedMetadataEnd(ctx)
	if err != nil {
		return nil, &interruptedError{fmt.Errorf("describe the metadata quorum: %w", err)}
	}
	var resp backupctl.Response
	for _, broker := range c.brokers {
		resp, err = c.call(ctx, broker, backupctl.Request{
			Op:          backupctl.OpMetadata,
			MetadataEnd: max(end, committed),
		})
		if err == nil {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	im, err := cluster.DecodeImage(resp.Data, resp.MetadataEnd-1)
	if err != nil {
		return nil, fmt.Errorf("decode the cluster's metadata: %w; use the same release as the brokers", err)
	}
	return im, nil
}

// committedMetadataEnd returns the offset after the last committed entry of the metadata log.
func (c *runningCluster) committedMetadataEnd(ctx context.Context) (moldau.Offset, error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = ident.MetadataTopic
	topic.Partitions = append(topic.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	req.Topics = append(req.Topics, topic)
	r, err := c.transport(ctx, ident.NoBroker, req)
	if err != nil {
		return 0, err
	}
	resp := r.(*kmsg.DescribeQuorumResponse)
	code := errcode.Code(resp.ErrorCode)
	if code == errcode.None && len(resp.Topics) == 1 && len(resp.Topics[0].Partitions) == 1 {
		p := resp.Topics[0].Partitions[0]
		code = errcode.Code(p.ErrorCode)
		if code == errcode.None {
			return moldau.Offset(p.HighWatermark), nil
		}
	}
	return 0, fmt.Errorf("the response has no high watermark, and the error code %v", code)
}
