package sim

import (
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

// setAside does the log manager's work for partition.Partition.SetAside.
func (r *localReplica) setAside(log *commitlog.Log, d replica.Discard) error {
	r.broker.tracef("sets aside offsets %d to %d of %v: %s", d.From, log.End(), r.Name, d.Cause)
	note := logdir.StrayNote{
		Topic:     r.Name.Topic,
		Partition: r.Name.Partition,
		TopicID:   r.ID,
		Cause:     string(d.Cause),
		From:      d.From,
	}
	_, err := logdir.CopyToStray(r.broker.env.FS, "/", log, note)
	return err
}
