package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/postgres"
)

// The source copies each table to a topic, and then streams its changes from a replication slot. A
// table's phase is copying, streaming or stopped. The source's state is in its position topic: the
// position in the WAL, the tables' states, and the operator's requests to resync (copy again).

// Versions as in server_version_num.
const postgres14, postgres17, postgres18 = 14_0000, 17_0000, 18_0000

// An inspection is what the source finds in the database and in Kafka when it starts or restarts.
// Making one changes nothing.
type inspection struct {
	*Source
	db    *pgx.Conn
	kafka *cluster

	server   server
	stored   *state
	tables   []*table // those of Source.Tables, with the requested resyncs applied
	findings postgres.Findings
}

type server struct {
	version    int
	role       string // quoted
	database   identity
	timeline   int32
	walLevel   string
	isStandby  bool
	canPublish bool
	freeSlots  int
}

// Check tests all preconditions, and changes nothing.
func (s *Source) Check(ctx context.Context) (postgres.Findings, error) {
	in, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer in.close()
	if err := in.inspect(ctx); err != nil {
		return nil, err
	}
	for _, t := range in.tables {
		if t.Phase != phaseStreaming && t.Phase != phaseStopped {
			continue
		}
		if t.Phase == phaseStreaming {
			now, err := readDefinition(ctx, in.db, t.Name, s.publicationName())
			if err != nil {
				return nil, err
			}
			t.Problem = t.Definition.incompatibility(now)
			if t.Problem == "" {
				// inspect has warned about the columns of the stored definition.
				in.findings = append(in.findings, now.objectNameWarnings(t.Name, t.Definition)...)
			}
		}
		if t.Problem != "" {
			in.addProblem(s.resyncHint(t.Name), "the table %s is stopped: %s", t.Name, t.Problem)
		}
	}
	return in.findings, nil
}

// rejectOtherDatabase fails if the connection string leads to another database than the stored
// state. An inactive process of the source would otherwise show that only when it takes over from
// the active one. All other errors are ignored, because the checks are repeated before any work.
func (s *Source) rejectOtherDatabase(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	in, err := s.connect(ctx)
	if err != nil {
		return nil
	}
	defer in.close()
	if in.inspect(ctx) != nil || !in.isOtherDatabase() {
		return nil
	}
	return in.findings.Err()
}

func (s *Source) connect(ctx context.Context) (*inspection, error) {
	db, err := s.Runner.Database.Connect(ctx)
	if err != nil {
		return nil, err
	}
	client, err := s.Runner.Kafka(ctx)
	if err != nil {
		postgres.Close(db)
		return nil, err
	}
	return &inspection{Source: s, db: db, kafka: newCluster(client)}, nil
}

func (in *inspection) close() {
	postgres.Close(in.db)
	in.kafka.client.Close()
}

func (in *inspection) addProblem(remedy, format string, args ...any) {
	in.findings = append(in.findings, postgres.Finding{Problem: fmt.Sprintf(format, args...), Remedy: remedy})
}

func (in *inspection) addFixable(sql, format string, args ...any) {
	in.findings = append(in.findings, postgres.Finding{Problem: fmt.Sprintf(format, args...), SQL: sql})
}

func (in *inspection) inspect(ctx context.Context) error {
	// Read the slot before the position. A running source advances the position first, so in the
	// other order the slot could seem to be ahead of it.
	slot, err := in.readSlot(ctx)
	if err != nil {
		return err
	}
	if in.stored, err = in.readState(ctx, in.kafka); err != nil {
		return err
	}
	in.selectTables()
	if err := in.checkServer(ctx, slot); err != nil {
		return err
	}
	if err := in.checkContinuity(ctx, slot); err != nil {
		return err
	}
	if err := in.checkTablesToCopy(ctx); err != nil {
		return err
	}
	for _, t := range in.tables {
		if t.Definition != nil {
			// A type such as regclass shows the name of an object, and a rename is not replicated.
			nothingKnown := &definition{}
			in.findings = append(in.findings, t.Definition.objectNameWarnings(t.Name, nothingKnown)...)
		}
	}
	if in.Encoding == Avro {
		if _, err := in.Registry(ctx); err != nil {
			return err
		}
	}
	return in.checkTopics(ctx)
}

// isStartingOver reports whether the operator has requested a resync of everything, with a new
// slot.
func (in *inspection) isStartingOver() bool { return in.stored.resyncs[""] }

// needsSlot reports whether the source must create a slot. No table is streaming then.
func (in *inspection) needsSlot() bool {
	return in.isStartingOver() || in.stored.position == nil || in.stored.position.LSN == 0
}

func (in *inspection) selectTables() {
	for _, name := range in.Tables {
		t := in.stored.tables[name.String()]
		if t == nil {
			t = &table{Name: name, Phase: phaseCopying}
		}
		t.topic = in.topicOf(name)
		if in.needsSlot() || in.stored.resyncs[name.String()] {
			t.Phase, t.Problem = phaseCopying, ""
		}
		if t.Phase == phaseStreaming && t.Encoding != in.Encoding {
			in.addProblem("restore --format and --envelope, or, "+in.resyncHint(name),
				"the topic %s has the encoding %s, not %s", t.topic, t.Encoding, in.Encoding)
		}
		if slices.ContainsFunc(in.tables, func(other *table) bool { return other.topic == t.topic }) {
			in.addProblem("list each table once, and use another source for a table with a similar name",
				"two tables would share the topic %s", t.topic)
		}
		in.tables = append(in.tables, t)
	}
}

func (in *inspection) tablesIn(p phase) []*table {
	return slices.DeleteFunc(slices.Clone(in.tables), func(t *table) bool { return t.Phase != p })
}

func (in *inspection) checkServer(ctx context.Context, slot *slotInfo) error {
	const query = `SELECT current_setting('server_version_num')::int, quote_ident(current_user), oid, datname,
			current_setting('wal_level'), pg_is_in_recovery(), has_database_privilege(oid, 'CREATE'),
			current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)
		FROM pg_database WHERE datname = current_database()`
	s := &in.server
	err := in.db.QueryRow(ctx, query).Scan(&s.version, &s.role, &s.database.OID, &s.database.Name, &s.walLevel,
		&s.isStandby, &s.canPublish, &s.freeSlots)
	if err != nil {
		return fmt.Errorf("read the server's settings: %w", err)
	}
	if s.version < postgres14 {
		return postgres.Stopf("upgrade to PostgreSQL 14 or later", "the server has version %d", s.version/10000)
	}
	if s.isStandby { // it may be promoted soon
		return errors.New("the server is a standby, and a source needs the primary")
	}
	const restart = "then restart PostgreSQL"
	if s.walLevel != "logical" {
		in.findings = append(in.findings, postgres.Finding{
			Problem: "wal_level is " + s.walLevel + " instead of logical",
			SQL:     "ALTER SYSTEM SET wal_level = logical;",
			Remedy:  restart,
		})
	}
	needed := min(len(in.tablesIn(phaseCopying)), 1) // one temporary slot for copying tables
	if slot == nil {
		needed++
	}
	if s.freeSlots < needed {
		in.findings = append(in.findings, postgres.Finding{
			Problem: fmt.Sprintf("%d replication slots are free, and the source needs %d more", s.freeSlots, needed),
			Remedy:  "drop unused slots, or raise max_replication_slots and " + restart,
		})
	}
	// Earlier releases can miss the changes of a table that is published while a transaction is open.
	major, minor := s.version/10000, s.version%10000
	firstFixedMinor := map[int]int{14: 18, 15: 13, 16: 9, 17: 5}[major]
	if minor < firstFixedMinor {
		in.findings = append(in.findings, postgres.Finding{
			Problem:   "this release of PostgreSQL can omit changes of a table that is added under load",
			Remedy:    fmt.Sprintf("update to %d.%d or later", major, firstFixedMinor),
			IsWarning: true,
		})
	}
	return nil
}

// checkTablesToCopy reads and checks the definitions of the tables that are to be copied.
func (in *inspection) checkTablesToCopy(ctx context.Context) error {
	tables := in.tablesIn(phaseCopying)
	if len(tables) == 0 {
		return nil
	}
	p, err := in.checkPublication(ctx)
	if err != nil {
		return err
	}
	for _, t := range tables {
		if t.Definition, err = readDefinition(ctx, in.db, t.Name, in.publicationName()); err != nil {
			return err
		}
		switch d := t.Definition; {
		case d == nil:
			in.addProblem("write schema.table as the catalog spells it, without quotes",
				"the table %s does not exist", t.Name)
		case d.Kind != kindTable && d.Kind != kindPartitioned:
			in.addProblem("list the tables on which it is based", "%s is not a table", t.Name)
		case d.IsPartition:
			in.addProblem("list the partitioned table instead", "the table %s is a partition", t.Name)
		default:
			in.checkTable(t.Name, d)
			in.checkMembership(t.Name, d, p)
		}
	}
	return nil
}

func (in *inspection) checkTable(name TableName, d *definition) {
	switch {
	case d.Key == nil:
		const addKey = "ALTER TABLE %s ADD COLUMN row_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY;"
		in.addFixable(fmt.Sprintf(addKey, name.quoted()), "the table %s has no primary key", name)
	case d.Key.IsDeferrable:
		in.addProblem("drop the primary key and add it again without DEFERRABLE",
			"the primary key of %s is deferrable, so two rows can have the same key within a transaction", name)
	case slices.Contains(d.keyIndexes(), -1): // -1 stands for a generated column
		in.addProblem("choose another primary key", "the primary key of %s has a generated column", name)
	}
	for _, p := range d.Parts {
		in.checkPart(p, d)
	}
	if !d.IsReadable {
		schema := pgx.Identifier{name.Schema}.Sanitize()
		in.addFixable(fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT ON %s TO %[2]s;",
			schema, in.server.role, name.quoted()), "the role %s may not read the table %s", in.server.role, name)
	}
	if d.HasRowSecurity {
		in.addFixable(fmt.Sprintf("ALTER ROLE %s BYPASSRLS;", in.server.role),
			"row-level security would hide rows of %s from the copy", name)
	}
}

// checkPart checks the table d itself or one of its partitions.
func (in *inspection) checkPart(p part, d *definition) {
	switch {
	case p.Kind != kindTable && p.Kind != kindPartitioned:
		in.addProblem("detach it", "the partition %s is a foreign table, whose changes are not sent", p.Name)
		return
	case !p.IsLogged:
		in.addFixable(fmt.Sprintf("ALTER TABLE %s SET LOGGED;", p.Name),
			"%s is unlogged, so its changes are not sent", p.Name)
	}
	fix := fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY FULL;", p.Name)
	hasLargeValues := slices.ContainsFunc(d.Parts, func(p part) bool { return p.HasLargeValues })
	switch {
	case p.Identity == identityFull:
		for name, kind := range d.Generated {
			if kind == "v" && p.OID == d.OID { // a virtual column, reported once for the whole table
				in.addProblem("make the column STORED", "with the virtual column %s, "+
					"PostgreSQL would reject updates of %s once it is published", name, p.Name)
			}
		}
	case hasLargeValues:
		in.addFixable(fix, "%s can have large values, which an update omits without REPLICA IDENTITY FULL", p.Name)
	case p.Identity != identityKey:
		in.addFixable(fix, "the replica identity of %s is not its primary key", p.Name)
	}
}

func (in *inspection) checkTopics(ctx context.Context) error {
	if in.stored.topic != nil {
		in.findings = append(in.findings, in.stored.topic.checkConfigs()...)
	}
	topics, err := in.kafka.describe(ctx, topicsOf(in.tables)...)
	if err != nil {
		return err
	}
	for _, t := range in.tables {
		topic := topics[t.topic]
		if topic == nil || t.Phase == phaseStopped {
			continue
		}
		isOwn := topic.id == t.TopicID // the source has written to this topic before
		if t.Phase == phaseStreaming && !isOwn {
			continue // the source stops the table when it opens the topic
		}
		in.findings = append(in.findings, topic.checkConfigs()...)
		mayBeEmptied := isOwn || in.isStartingOver() || in.stored.resyncs[t.Name.String()]
		switch {
		case t.Phase == phaseStreaming:
		case isOwn && len(topic.ends) != len(t.StartsAtCopy):
			in.addProblem(deleteTopicHint,
				"the topic %s has more partitions than before, so a key's records would have no order", t.topic)
		case t.changedKeyTypesProblem(topic, in.Encoding) != "":
			in.addProblem(deleteTopicHint, "%s", t.changedKeyTypesProblem(topic, in.Encoding))
		case !mayBeEmptied && !topic.isEmpty():
			in.addProblem("delete the topic, or, "+in.resyncHint(t.Name),
				"the topic %s has records of which the source knows nothing", t.topic)
		}
	}
	return nil
}

func topicsOf(tables []*table) (topics []string) {
	for _, t := range tables {
		topics = append(topics, t.topic)
	}
	return topics
}
