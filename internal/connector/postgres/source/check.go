package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
)

// Versions as in server_version_num.
const postgres14, postgres17, postgres18 = 14_0000, 17_0000, 18_0000

// An inspection is what the source finds in the database and in Kafka when it starts or restarts.
// Making one changes nothing.
type inspection struct {
	*Source
	db    *pgx.Conn
	kafka *cluster

	server       server
	stored       *state
	tables       []*table // those of Source.Tables, with the requested resyncs applied
	tablesByName map[TableName]*table
	// isStartingOver says that a resync of all tables needs a new slot.
	isStartingOver bool
	findings       postgres.Findings // those that do not concern a single table
	roleFindings   postgres.Findings // from checkSuperuser, at the last comparison
}

type server struct {
	version     int
	role        string // quoted
	database    identity
	timeline    int32
	walLevel    string
	isStandby   bool
	isSuperuser bool
	canPublish  bool
	freeSlots   int
	// transactionsMax is how many transactions can be open at a time.
	transactionsMax int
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
	return in.allFindings(), nil
}

func (in *inspection) allFindings() postgres.Findings {
	all := slices.Concat(in.findings, in.roleFindings)
	for _, t := range in.tables {
		for _, f := range slices.Concat(in.findingsOf(t), in.checkOldRows(t)) {
			if !slices.Contains(all, f) { // tables share the problems of the publication
				all = append(all, f)
			}
		}
	}
	return all
}

// startError says why the source cannot start. A table's problem does not keep the others from
// working, but a source without any usable table creates no slot.
func (in *inspection) startError() error {
	hasWork := !in.needsSlot() || slices.ContainsFunc(in.tables, (*table).isReadyToCopy)
	if in.findings.Err() == nil && hasWork {
		return nil
	}
	return in.allFindings().Err()
}

// rejectOtherDatabase fails if the connection string leads to another database than the stored
// state. An inactive process of the source would otherwise show that only when it takes over from
// the active one. Other errors do not stop it, because the checks are repeated before any work.
func (s *Source) rejectOtherDatabase(ctx context.Context) error {
	const timeout = 15 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	in, err := s.connect(ctx)
	if err == nil {
		defer in.close()
		err = in.inspect(ctx)
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		s.Runner.Log.Warn("cannot check the database in time; the check is repeated when this process becomes active",
			"waited", timeout.String(), "error", err.Error())
	}
	if err != nil || !in.isOtherDatabase() || in.isStartingOver {
		return nil //nolint:nilerr // the session reports it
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
	return &inspection{Source: s, db: db, kafka: newCluster(client), isStartingOver: s.mustStartOver}, nil
}

func (in *inspection) close() {
	postgres.Close(in.db)
	in.kafka.client.Close()
}

func (in *inspection) addProblem(remedy, format string, args ...any) {
	in.findings = append(in.findings, problem(remedy, format, args...))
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
	if err := in.checkServer(ctx); err != nil {
		return err
	}
	if err := in.checkContinuity(ctx, slot); err != nil {
		return err
	}
	if err := in.selectTables(ctx); err != nil {
		return err
	}
	in.checkFreeSlots(slot)
	if err := in.checkTables(ctx); err != nil {
		return err
	}
	if in.roleFindings, err = in.checkSuperuser(ctx); err != nil {
		return err
	}
	if in.Encoding == Avro {
		if _, err := in.Registry(ctx); err != nil {
			return err
		}
	}
	return in.checkTopics(ctx)
}

// needsSlot reports whether the source must create a slot. No table is streaming then.
func (in *inspection) needsSlot() bool {
	return in.isStartingOver || in.stored.position == nil || in.stored.position.LSN == 0
}

func (in *inspection) tablesWhere(isWanted func(*table) bool) []*table {
	return slices.DeleteFunc(slices.Clone(in.tables), func(t *table) bool { return !isWanted(t) })
}

// currentOIDs returns the OIDs of the existing tables and their partitions.
func (in *inspection) currentOIDs() (oids []uint32) {
	for _, t := range in.tables {
		if t.current != nil {
			oids = append(oids, t.current.partOIDs()...)
		}
	}
	return oids
}

func (in *inspection) checkServer(ctx context.Context) error {
	const query = `SELECT current_setting('server_version_num')::int, quote_ident(current_user), oid, datname,
			current_setting('wal_level'), pg_is_in_recovery(), has_database_privilege(oid, 'CREATE'),
			current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots),
			current_setting('is_superuser')::bool,
			current_setting('synchronous_standby_names'), current_setting('application_name'),
			current_setting('max_connections')::int + current_setting('max_worker_processes')::int +
				current_setting('max_prepared_transactions')::int
		FROM pg_database WHERE datname = current_database()`
	s := &in.server
	var standbyNames, applicationName string
	err := in.db.QueryRow(ctx, query).Scan(&s.version, &s.role, &s.database.OID, &s.database.Name, &s.walLevel,
		&s.isStandby, &s.canPublish, &s.freeSlots, &s.isSuperuser, &standbyNames, &applicationName, &s.transactionsMax)
	if err != nil {
		return fmt.Errorf("read the server's settings: %w", err)
	}
	if s.version < postgres14 {
		return connector.Stopf("upgrade to PostgreSQL 14 or later", "the server has version %d", s.version/10000)
	}
	if s.isStandby { // it may be promoted soon
		return errors.New("the server is a standby, and a source needs the primary")
	}
	if s.walLevel != "logical" {
		in.findings = append(in.findings, postgres.Finding{
			Problem: "wal_level is " + s.walLevel + " instead of logical",
			SQL:     "ALTER SYSTEM SET wal_level = logical;",
			Remedy:  "then restart PostgreSQL",
		})
	}
	if matchesStandby(standbyNames, applicationName) {
		in.findings = append(in.findings, warning("list only the names of the real standbys there",
			"synchronous_standby_names matches the source, so it could become the synchronous standby: "+
				"commits would wait for it, and not for a replica"))
	}
	// Earlier PostgreSQL releases can miss the changes of a table that is published while
	// a transaction is open.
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

// matchesStandby reports whether a value of synchronous_standby_names, such as ANY 1 (a, "b"), includes
// a replication connection with this application_name.
func matchesStandby(setting, applicationName string) bool {
	isSeparator := func(r rune) bool { return strings.ContainsRune("(),", r) }
	return slices.ContainsFunc(strings.FieldsFunc(setting, isSeparator), func(entry string) bool {
		name := strings.Trim(strings.TrimSpace(entry), `"`)
		return name == "*" || strings.EqualFold(name, applicationName)
	})
}

func (in *inspection) checkFreeSlots(slot *slotInfo) {
	if slot == nil && in.server.freeSlots < 1 {
		in.addProblem("drop unused slots, or raise max_replication_slots and restart PostgreSQL",
			"no replication slot is free")
	}
}

func (in *inspection) checkTables(ctx context.Context) error {
	p, err := in.readPublication(ctx)
	if err != nil {
		return err
	}
	if !p.exists && in.server.canPublish { // the role has the right CREATE on the database
		p.isOwned = true
	} else if !p.exists {
		in.findings = append(in.findings, fixable(in.createPublicationSQL(),
			"the role %s may not create the publication %s", in.server.role, in.publicationName()))
	}
	definitions, err := in.readDefinitions(ctx, in.db, in.tables)
	if err != nil {
		return err
	}
	for _, t := range in.tables {
		t.current = definitions[t]
	}
	for _, t := range in.tables {
		t.findings = in.checkTable(t, t.current, p)
		if t.current != nil && in.isListed(t.Name) {
			in.checkExcluded(t)
		}
		in.keepFirstChanges(t)
	}
	in.checkPatterns()
	return in.checkExcludedTables(ctx)
}

// keepFirstChanges has the changes of a matched table that appears later written from its publication
// on, because a copy cannot bring back deleted events.
func (in *inspection) keepFirstChanges(t *table) {
	isNew := !in.isListed(t.Name) && t.TopicID == "" && t.Phase == phaseCopying
	if isNew && !in.needsSlot() && t.isUsable() {
		t.awaitCopy()
	}
}

// checkExcluded rejects a flag that would leave the changes of a table without a key.
func (in *inspection) checkExcluded(t *table) {
	for _, c := range t.current.keyColumns() {
		if c.ExcludedAs != "" {
			in.addProblem("remove it from --exclude-columns", "the column %s is in the key of %s", c.Name, t.Name)
		}
	}
}

func (in *inspection) checkTopics(ctx context.Context) error {
	if in.stored.topic != nil {
		in.findings = append(in.findings, in.stored.topic.requireConfigs(baseConfigs())...)
	}
	topics, err := in.kafka.describe(ctx, topicsOf(in.tables)...)
	if err != nil {
		return err
	}
	for _, t := range in.tables {
		if topic := topics[t.Topic]; topic != nil && t.TopicID != "" {
			in.findings = append(in.findings, topic.checkConfigs()...)
		}
	}
	return in.checkNewTopics(ctx)
}

// checkNewTopics finds out which tables cannot begin to use their topics. A consumer that starts
// early can have the brokers create one with their defaults.
func (in *inspection) checkNewTopics(ctx context.Context) error {
	tables := in.tablesWhere(func(t *table) bool { return t.TopicID == "" })
	topics, err := in.kafka.describe(ctx, topicsOf(tables)...)
	if err != nil {
		return err
	}
	owners := map[string]*table{}
	for _, t := range in.tables {
		if t.TopicID != "" || owners[t.Topic] == nil {
			owners[t.Topic] = t
		}
	}
	for _, t := range tables {
		t.topicFindings = nil
		_, isResyncRequested := in.stored.resyncOf(t.Name)
		switch topic := topics[t.Topic]; {
		case owners[t.Topic] != t:
			t.topicFindings = postgres.Findings{problem("follow one of them with another source",
				"the tables %s and %s would share the topic %s", owners[t.Topic].Name, t.Name, t.Topic)}
		case topic == nil:
		case topic.isEmpty() || isResyncRequested || t.SkipsCopy:
			t.topicFindings = topic.checkConfigs()
		default:
			t.topicFindings = append(topic.checkConfigs(), problem("delete the topic, or, "+in.resyncHint(t.Name),
				"the topic %s has records of which the source knows nothing", t.Topic))
		}
	}
	return nil
}

func topicsOf(tables []*table) (topics []string) {
	for _, t := range tables {
		topics = append(topics, t.Topic)
	}
	return topics
}
