package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// ConnectorSystem is the system that a connector reads or writes. It is also the name of its command.
type ConnectorSystem string

// The systems.
const (
	Postgres   ConnectorSystem = connectorname.Postgres
	Iceberg    ConnectorSystem = connectorname.Iceberg
	Pipes      ConnectorSystem = connectorname.Pipe     // from topics to topics
	Hooks      ConnectorSystem = connectorname.Hook     // from webhooks to topics
	Deliveries ConnectorSystem = connectorname.Delivery // from queues to HTTP endpoints, in `moldau run`
)

// ConnectorSystems returns all systems.
func ConnectorSystems() []ConnectorSystem {
	return []ConnectorSystem{Postgres, Iceberg, Hooks, Pipes, Deliveries}
}

// StatusTopic returns the compacted topic with one partition to which the active process of each
// connector writes its ConnectorStatus. A pipe also keeps its definition there.
func (s ConnectorSystem) StatusTopic() string { return connectorname.StatusTopic(string(s)) }

// ConnectorReportInterval is the longest time between two reports of a connector.
const ConnectorReportInterval = 5 * time.Second

// connectorSilenceMax is the age of a report at which its connector counts as down.
const connectorSilenceMax = 6 * ConnectorReportInterval

// ConnectorKind says in which direction a connector works.
type ConnectorKind string

// The kinds of connectors.
const (
	ConnectorSource   ConnectorKind = connectorname.Source
	ConnectorSink     ConnectorKind = connectorname.Sink
	ConnectorPipe     ConnectorKind = connectorname.Pipe
	ConnectorHook     ConnectorKind = connectorname.Hook
	ConnectorDelivery ConnectorKind = connectorname.Delivery
)

// ConnectorState says what a connector is doing.
type ConnectorState string

// The states of a connector.
const (
	ConnectorStarting ConnectorState = "starting"
	ConnectorCopying  ConnectorState = "copying" // a source reads the existing rows of a table
	ConnectorRunning  ConnectorState = "running"
	ConnectorStalled  ConnectorState = "stalled"  // it waits for a response, so its figures are old
	ConnectorRetrying ConnectorState = "retrying" // after an error that may pass
	ConnectorStopped  ConnectorState = "stopped"  // by an error that needs an operator
	ConnectorDown     ConnectorState = "down"     // shut down, or silent
	ConnectorFinished ConnectorState = "finished" // a pipe has reached the end of its range
)

// ConnectorStatus is the last report of a connector.
type ConnectorStatus struct {
	Kind     ConnectorKind  `json:"kind"`
	Name     string         `json:"name"`
	State    ConnectorState `json:"state"`
	Error    string         `json:"error,omitempty"`
	Hint     string         `json:"hint,omitempty"`
	Host     string         `json:"host"`     // of the active process
	Database string         `json:"database"` // host:port/name, or a warehouse
	Time     time.Time      `json:"time"`     // of the report
	// Inspected is when a PostgreSQL sink has last heard from its database.
	Inspected time.Time `json:"inspected,omitzero"`
	// Warnings concern no single table, and include their remedies.
	Warnings []string `json:"warnings,omitempty"`

	// Expressions are the flags with which a pipe filters, routes and changes records, without their strings.
	// ExpressionsDigest is a hash of that text.
	Expressions       string `json:"expressions,omitempty"`
	ExpressionsDigest string `json:"expressionsDigest,omitempty"`

	// Outputs are the topics of this cluster that a pipe is known to write.
	Outputs []string `json:"outputs,omitempty"`
	// Rejects is the topic for a pipe's failed records, and FailedRecord the one at which it has stopped.
	Rejects      string       `json:"rejects,omitempty"`
	FailedRecord *RecordPlace `json:"failedRecord,omitempty"`

	Position         string           `json:"position,omitempty"`         // a source's committed LSN
	RetainedWALBytes *int64           `json:"retainedWalBytes,omitempty"` // by a source's slot
	Tables           []ConnectorTable `json:"tables,omitempty"`

	// Copies is the number of processes that run the connector, of which one is active, or nil if
	// it is unknown.
	Copies *int64 `json:"copies,omitempty"`
	// Revisions has the hash of the whole expressions of each copy. It is not in the status topic, whose readers
	// could use it to guess their strings, but at the end of the client IDs in the group of the copies.
	Revisions []string `json:"-"`
}

// RecordPlace says where a record is.
type RecordPlace struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// ConnectorTable is the status of one table and its topic.
type ConnectorTable struct {
	Table string `json:"table"`
	Topic string `json:"topic"`
	State string `json:"state"`
	Error string `json:"error,omitempty"` // why this table waits for an operator
	// Warning says why the topic of a working table may differ from it, with the remedy.
	Warning string `json:"warning,omitempty"`
	// Rows counts what the reporting process has written. While a source copies the table, it counts
	// the copied rows instead, and approaches RowsEstimate in about SecondsLeft.
	Rows         int64  `json:"rows"`
	RowsEstimate int64  `json:"rowsEstimate,omitempty"`
	SecondsLeft  int64  `json:"secondsLeft,omitempty"`
	Lag          *int64 `json:"lag,omitempty"` // the offsets that a sink has not applied yet
	DeadLetters  int64  `json:"deadLetters,omitempty"`
}

// TableOutdated is the ConnectorTable.State of a source's table whose old rows a migration has changed
// without records. Its changes are still written, and its Warning has the cause and the remedies.
const TableOutdated = "outdated"

// ID returns the key of a connector's reports, which is also the prefix of its groups.
func (s ConnectorSystem) ID(kind ConnectorKind, name string) string {
	return connectorname.ID(string(s), string(kind), name)
}

// CopiesGroup returns the group in which the processes of a connector choose the active one.
func (s ConnectorSystem) CopiesGroup(kind ConnectorKind, name string) string {
	return connectorname.CopiesGroup(s.ID(kind, name))
}

// IsWorking reports whether the connector and all its tables make progress.
func (s ConnectorStatus) IsWorking() bool {
	return (s.State == ConnectorRunning || s.State == ConnectorCopying) && s.StoppedTables() == 0
}

// Failure completes a sentence that begins with the connector, and is empty if that does all that is asked of it.
// Status commands fail for it, and no page shows the connector as well.
func (s ConnectorStatus) Failure() string {
	if !s.IsWorking() && s.State != ConnectorFinished {
		return "is not working"
	}
	if n := s.OutdatedTables(); n > 0 {
		return "has " + humanize.Plural(int64(n), "outdated table") + ", whose old rows have changed without records"
	}
	return ""
}

// StoppedTables returns the number of tables that an error has stopped.
func (s ConnectorStatus) StoppedTables() (n int) {
	for _, table := range s.Tables {
		if table.Error != "" {
			n++
		}
	}
	return n
}

// OutdatedTables returns the number of tables in the state TableOutdated.
func (s ConnectorStatus) OutdatedTables() (n int) {
	for _, table := range s.Tables {
		if table.State == TableOutdated {
			n++
		}
	}
	return n
}

// ListConnectors returns the status of the connectors of a system, sorted by name.
func (cl *Client) ListConnectors(
	ctx context.Context, system ConnectorSystem, now time.Time,
) ([]ConnectorStatus, error) {
	reports, err := cl.readConnectorReports(ctx, system.StatusTopic())
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return []ConnectorStatus{}, nil
	}
	if err != nil {
		return nil, TranslateFor(err, system.StatusTopic())
	}
	connectors := slices.AppendSeq([]ConnectorStatus{}, maps.Values(reports))
	slices.SortFunc(connectors, func(a, b ConnectorStatus) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	})
	copies := ReadEach(connectors, func(s ConnectorStatus) []string {
		return cl.listClientIDs(ctx, system.CopiesGroup(s.Kind, s.Name))
	})
	for i := range connectors {
		s := &connectors[i]
		hasEnded := s.State == ConnectorStopped || s.State == ConnectorFinished
		hasNoCopy := copies[i] != nil && len(copies[i]) == 0 // a process reports only while it is a member
		if !hasEnded && (hasNoCopy || now.Sub(s.Time) > connectorSilenceMax) {
			s.State = ConnectorDown
		}
		s.setCopies(copies[i])
		s.forgetOldFigures()
	}
	return connectors, nil
}

// forgetOldFigures clears what a report has only repeated from the time when its connector worked.
func (s *ConnectorStatus) forgetOldFigures() {
	hasExited := s.State == ConnectorDown || s.State == ConnectorStopped
	if hasExited {
		s.RetainedWALBytes = nil
	}
	for i := range s.Tables {
		t := &s.Tables[i]
		if hasExited || s.State == ConnectorRetrying {
			t.Lag = nil
			t.SecondsLeft = 0
		}
		isDatabase := s.Kind == ConnectorSource || s.Kind == ConnectorSink
		seemsToWork := isDatabase && t.Error == "" && t.State != TableOutdated
		if seemsToWork && (hasExited || s.State == ConnectorRetrying) {
			t.State = "unknown"
		}
	}
}

// RevisionSeparator precedes the revision in the client ID of a copy.
const RevisionSeparator = "@"

func (s *ConnectorStatus) setCopies(clientIDs []string) {
	s.Copies = nil
	if clientIDs != nil {
		s.Copies = new(int64(len(clientIDs)))
	}
	for _, id := range clientIDs {
		if _, revision, hasRevision := strings.Cut(id, RevisionSeparator); hasRevision {
			s.Revisions = append(s.Revisions, revision)
		}
	}
}

// listClientIDs returns nil only if the group cannot be described, as without the permission.
func (cl *Client) listClientIDs(ctx context.Context, group string) []string {
	described, err := cl.Kadm.DescribeGroups(ctx, group)
	err = cmp.Or(err, described.Error())
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil
	}
	ids := []string{}
	for _, member := range described[group].Members {
		ids = append(ids, member.ClientID)
	}
	return ids
}

func (cl *Client) readConnectorReports(ctx context.Context, topic string) (map[string]ConnectorStatus, error) {
	values, err := cl.readLatestValues(ctx, topic)
	reports := map[string]ConnectorStatus{}
	for key, value := range values {
		var s ConnectorStatus
		if json.Unmarshal(value, &s) == nil {
			reports[key] = s
		}
	}
	return reports, err
}

// readLatestValues returns the value of each key of a status topic.
func (cl *Client) readLatestValues(ctx context.Context, topic string) (map[string][]byte, error) {
	starts, err := cl.Kadm.ListStartOffsets(ctx, topic)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return nil, err
	}
	ends, err := cl.Kadm.ListEndOffsets(ctx, topic)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return nil, err
	}
	all := OffsetRange{starts[topic][0].Offset, ends[topic][0].Offset}
	values := map[string][]byte{}
	err = cl.ReadRecords(ctx, topic, 0 /* partition */, all, func(r Record) {
		if r.Value == nil {
			delete(values, string(r.Key))
		} else {
			values[string(r.Key)] = slices.Clone(r.Value)
		}
	})
	return values, err
}

// definitionPrefix and a pipe's name are the key of its definition.
const definitionPrefix = "definition."

// PipeDefinitions returns what WritePipeDefinition has stored, by name.
func (cl *Client) PipeDefinitions(ctx context.Context) (map[string][]byte, error) {
	values, err := cl.readLatestValues(ctx, Pipes.StatusTopic())
	if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, TranslateFor(err, Pipes.StatusTopic())
	}
	definitions := map[string][]byte{}
	for key, value := range values {
		if name, isDefinition := strings.CutPrefix(key, definitionPrefix); isDefinition {
			definitions[name] = value
		}
	}
	return definitions, nil
}

// WritePipeDefinition stores the definition of a pipe, or deletes it for nil. It must not be a JSON object,
// which readers of the topic would take for a report.
func (cl *Client) WritePipeDefinition(ctx context.Context, name string, definition []byte) error {
	r := &kgo.Record{Topic: Pipes.StatusTopic(), Key: []byte(definitionPrefix + name), Value: definition}
	return TranslateFor(cl.Kafka.ProduceSync(ctx, r).FirstErr(), r.Topic)
}

// ForgetConnector deletes the report of a connector, and the definition of a pipe. One that still runs
// reports again.
func (cl *Client) ForgetConnector(ctx context.Context, system ConnectorSystem, kind ConnectorKind, name string) error {
	if system == Pipes {
		if err := cl.WritePipeDefinition(ctx, name, nil); err != nil {
			return err
		}
	}
	tombstone := &kgo.Record{Topic: system.StatusTopic(), Key: []byte(system.ID(kind, name))}
	return TranslateFor(cl.Kafka.ProduceSync(ctx, tombstone).FirstErr(), system.StatusTopic())
}
