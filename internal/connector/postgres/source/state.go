package source

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

// The keys in the position topic, besides postgres.TableKeyPrefix. The values are JSON.
const (
	positionKey = "position"
	// resyncKeyPrefix, alone or followed by schema.table, is a request of `moldau pg resync`.
	resyncKeyPrefix = "resync/"
	// dismissalKeyPrefix, alone or followed by schema.table, is a request of `moldau pg dismiss`.
	dismissalKeyPrefix = "dismiss/"
	dismissalValue     = "{}"
)

// The versions of the state. A source has the second one only once a table needs it, so that an earlier
// release can take over again until then.
const (
	firstVersion        = 1
	escapedNamesVersion = 2
)

// A position says what the topics have: all transactions that commit before LSN (a position in
// PostgreSQL's WAL), and the first Changes changes of the one that commits at LSN. Changes are
// counted because their own LSNs are neither unique nor ascending.
type position struct {
	Version  int           `json:"version"`
	Database identity      `json:"database"`
	Timeline int32         `json:"timeline"` // PostgreSQL starts a new one at a failover
	LSN      pglogrepl.LSN `json:"lsn"`      // 0 until the slot exists
	Changes  int64         `json:"changes"`
	// Last is the last transaction that had changes. A database that sends another history after a
	// restart has been restored from a backup.
	Last commit `json:"last"`
}

// identity identifies a database: the ID of its PostgreSQL cluster, and its object ID there.
type identity struct {
	SystemID string `json:"systemId"`
	OID      uint32 `json:"oid"`
	Name     string `json:"name"` // only for messages, because it can be changed
}

func (i identity) isSame(other identity) bool {
	return i.SystemID == other.SystemID && i.OID == other.OID
}

func (i identity) String() string {
	return fmt.Sprintf("%s (OID %d, system ID %s)", i.Name, i.OID, i.SystemID)
}

type commit struct {
	LSN    pglogrepl.LSN `json:"lsn"`
	Micros int64         `json:"micros"` // its Unix time
}

type phase string

const (
	phaseCopying   phase = "copying" // its topic starts with a copy, and the changes before that begins are skipped
	phaseStreaming phase = "streaming"
	phaseResyncing phase = "resyncing" // its changes are written, and it needs another copy
)

// A table is the state of one table and its topic. The exported fields are stored.
type table struct {
	Name    TableName `json:"name"`
	Phase   phase     `json:"phase"`
	Warning string    `json:"warning,omitempty"` // why older records may differ from their rows
	// Conversions describes the columns that were converted since a user has last asked for a copy.
	Conversions []string `json:"conversions,omitempty"`
	// IsDismissed says that a user has accepted the differences that Warning and Conversions describe.
	IsDismissed bool `json:"isDismissed,omitempty"`
	// KeepsRemovedRows says that a user has accepted that the topic keeps the rows of dropped partitions.
	KeepsRemovedRows bool `json:"keepsRemovedRows,omitempty"`
	// Copy is nil unless a copy has begun and not ended.
	Copy *tableCopy `json:"copy,omitempty"`
	// CopyCause says why the source has decided on the awaited or running copy.
	CopyCause string `json:"copyCause,omitempty"`
	// IsCopyRequested says that a user has asked for the awaited copy.
	IsCopyRequested bool `json:"isCopyRequested,omitempty"`
	// SkipsCopy says that the awaited copy is to end as it begins.
	SkipsCopy bool `json:"skipsCopy,omitempty"`
	// Definition is zero before the first copy. It is not replaced while the table awaits a copy.
	Definition definition      `json:"catalog"`
	Layout     postgres.Layout `json:"layout,omitzero"` // of Definition, for sinks
	// Origins are the table's former names, whose excluded columns stay excluded.
	Origins []TableName `json:"origins,omitempty"`
	// Detached has the OIDs of the tables that were its partitions.
	Detached []uint32 `json:"detached,omitempty"`
	// EverExcluded has the names that excluded columns have had. Changes that are not read yet may use them.
	EverExcluded []string `json:"everExcluded,omitempty"`
	// DroppedColumns has the former names of columns, under which records and sinks may still have values.
	DroppedColumns []string `json:"droppedColumns,omitempty"`

	// These say how the last copy has written the keys. They are empty before the first one.
	Encoding    Encoding `json:"encoding"`
	KeyForm     string   `json:"keyForm,omitempty"`
	KeySchemaID int32    `json:"keySchemaId,omitempty"`
	// HasOldKeyForms says that the topic may have keys in another form than the next copy writes.
	HasOldKeyForms bool `json:"hasOldKeyForms,omitempty"`

	// LossyColumns keep the Avro names that an earlier release has given them. See chooseNames.
	LossyColumns []string `json:"lossyColumns,omitempty"`

	Topic   string `json:"topic,omitempty"`
	TopicID string `json:"topicId"`
	// These have the offsets at the last comparison, of the partitions with which the topic began.
	VerifiedStarts []int64 `json:"starts"`
	VerifiedEnds   []int64 `json:"verified"`

	output          *output  // nil until the topic is opened
	hasUnsavedState bool     // the stored fields have changed since the last commit
	rows            int64    // records written in this session
	omittedReads    int64    // queries for omitted values in this session
	loggedWarning   string   // the last cause of warn
	unknownColumns  []string // see noteStreamedColumns

	// These are from the last comparison. current is nil if the table does not exist, and is replaced
	// only by a different definition.
	current       *definition
	findings      postgres.Findings
	topicFindings postgres.Findings // why a new table cannot have its topic

	copyAfter     pglogrepl.LSN // where in the stream the awaited copy can begin, or 0 if it is not prepared
	copyError     error         // why the copy has last failed
	copyNotBefore time.Time
	isMigrating   bool // each change of its columns delays the awaited copy
}

func (t *table) needsCopy() bool { return t.Phase != phaseStreaming }

// awaitsCopy reports whether the table needs a copy that has not begun.
func (t *table) awaitsCopy() bool { return t.needsCopy() && t.Copy == nil }

// awaitCopy abandons a running copy. The table's changes are written until the next one begins.
func (t *table) awaitCopy() {
	t.Phase = phaseResyncing
	t.Copy = nil
	t.hasUnsavedState = true
}

func (t *table) skipsChanges() bool {
	return (t.Phase == phaseCopying && t.Copy == nil) || len(t.topicFindings) > 0
}

// wasFollowed reports whether a copy has ever begun.
func (t *table) wasFollowed() bool { return t.Encoding != "" }

func (t *table) isUsable() bool {
	return t.current != nil && t.findings.Err() == nil && len(t.topicFindings) == 0
}

func (t *table) isReadyToCopy() bool {
	if !t.needsCopy() || !t.isUsable() {
		return false
	}
	return t.copyNotBefore.IsZero() || time.Now().After(t.copyNotBefore) // the clock costs more than the rest
}

// ResyncOptions are the value of a request for a resync.
type ResyncOptions struct {
	// SkipsCopy replaces the slot if necessary, and takes the topics to be up to date.
	SkipsCopy bool `json:"skipsCopy,omitempty"`
}

// state is the content of the position topic.
type state struct {
	position   *position                // nil if there is none
	tables     map[string]*table        // by schema.table
	resyncs    map[string]ResyncOptions // by schema.table, or "" for all
	dismissals []string                 // likewise
	topic      *topicInfo               // nil if the position topic does not exist
}

func (st *state) hasResyncOfAll() bool {
	_, isRequested := st.resyncs[""]
	return isRequested
}

func (st *state) resyncOf(name TableName) (request ResyncOptions, isRequested bool) {
	request, isRequested = st.resyncs[name.String()]
	if !isRequested {
		request, isRequested = st.resyncs[""]
	}
	return request, isRequested
}

// readState reads the position topic. If that has an open transaction, it waits for its end.
func (s *Source) readState(ctx context.Context, kafka *cluster) (*state, error) {
	name := connectorname.PositionTopic(s.Runner.Name)
	topics, err := kafka.describe(ctx, name)
	if err != nil {
		return nil, err
	}
	st := &state{tables: map[string]*table{}, resyncs: map[string]ResyncOptions{}, topic: topics[name]}
	if st.topic == nil {
		return st, nil
	}
	values := map[string][]byte{}
	all := st.topic.offsets(0)
	err = kafka.admin.ReadCommittedRecords(ctx, name, 0 /* partition */, all, func(r admin.Record) bool {
		if r.Value == nil {
			delete(values, string(r.Key))
		} else {
			values[string(r.Key)] = append(values[string(r.Key)][:0], r.Value...)
		}
		return true
	})
	if err != nil {
		return nil, fmt.Errorf("read the topic %s: %w", name, err)
	}
	for key, value := range values {
		if err := st.decode(key, value); err != nil {
			hint := "if no newer release has written it, delete the topic; then, " + s.resyncAllHint()
			return nil, connector.Stopf(hint, "the record %q of the topic %s is invalid: %v", key, name, err)
		}
	}
	return st, nil
}

func (st *state) decode(key string, value []byte) error {
	if name, isResync := strings.CutPrefix(key, resyncKeyPrefix); isResync {
		var request ResyncOptions
		err := json.Unmarshal(value, &request)
		st.resyncs[name] = request
		return err
	}
	if name, isDismissal := strings.CutPrefix(key, dismissalKeyPrefix); isDismissal {
		st.dismissals = append(st.dismissals, name)
		return nil
	}
	if name, isTable := strings.CutPrefix(key, postgres.TableKeyPrefix); isTable {
		t := &table{}
		st.tables[name] = t
		return json.Unmarshal(value, t)
	}
	if key != positionKey {
		return nil
	}
	st.position = &position{}
	if err := json.Unmarshal(value, st.position); err != nil {
		return err
	}
	if v := st.position.Version; v < firstVersion || v > escapedNamesVersion {
		return fmt.Errorf("unsupported format: it has version %d, and this release reads up to %d",
			v, escapedNamesVersion)
	}
	return nil
}

// Resync asks the source with this name to copy some tables again.
// Without tables, it copies all, and starts over with a new slot if it cannot continue. The source obeys
// at its next comparison, or when it starts.
func Resync(ctx context.Context, client *kgo.Client, name string, tables []TableName, options ResyncOptions) error {
	value, _ := json.Marshal(options) // it has no type that can fail
	return writeRequests(ctx, client, name, resyncKeyPrefix, tables, value)
}

// Dismiss asks a source to accept that the older records of some tables, or without any of all, differ
// from their rows. It covers the migrations that the source has noticed when it obeys, and no later ones.
func Dismiss(ctx context.Context, client *kgo.Client, name string, tables []TableName) error {
	return writeRequests(ctx, client, name, dismissalKeyPrefix, tables, []byte(dismissalValue))
}

func writeRequests(
	ctx context.Context, client *kgo.Client, name, prefix string, tables []TableName, value []byte,
) error {
	kafka := newCluster(client)
	if _, err := kafka.ensurePositionTopic(ctx, name); err != nil {
		return err
	}
	keys := []string{prefix}
	if len(tables) > 0 {
		keys = nil
	}
	for _, table := range tables {
		keys = append(keys, prefix+table.String())
	}
	topic := connectorname.PositionTopic(name)
	var requests []*kgo.Record
	for _, key := range keys {
		requests = append(requests, &kgo.Record{Topic: topic, Key: []byte(key), Value: value})
	}
	return admin.TranslateFor(client.ProduceSync(ctx, requests...).FirstErr(), topic)
}
