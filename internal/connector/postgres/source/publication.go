package source

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector/postgres"
)

// publication describes the source's PostgreSQL publication, the set of tables whose changes are
// replicated. It has the same name as the replication slot.
type publication struct {
	exists           bool
	isOwned          bool // the source's role may alter it
	hasAllOperations bool
	isViaRoot        bool // the changes of a partition are sent as those of the partitioned table
	// lacksGenerated says that PostgreSQL 18 rejects the updates of a table with a stored generated
	// column and REPLICA IDENTITY FULL.
	lacksGenerated bool
}

func (in *inspection) publicationOptions() string {
	options := "publish = 'insert, update, delete, truncate', publish_via_partition_root = true"
	if in.server.version >= postgres18 {
		// Otherwise updates fail on a table with a generated column and REPLICA IDENTITY FULL.
		options += ", publish_generated_columns = stored"
	}
	return options
}

func (in *inspection) createPublicationSQL() string {
	return fmt.Sprintf("CREATE PUBLICATION %s WITH (%s);", in.publicationName(), in.publicationOptions())
}

func (in *inspection) addTableSQL(name TableName) string {
	return fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE ONLY %s;", in.publicationName(), name.quoted())
}

func (in *inspection) readPublication(ctx context.Context) (p publication, err error) {
	// Only PostgreSQL 18 and later have the column pubgencols, so it is read through JSON. Its
	// value s means stored.
	const query = `SELECT true, pg_has_role(pubowner, 'USAGE'), pubinsert AND pubupdate AND pubdelete AND pubtruncate,
			pubviaroot, coalesce(to_jsonb(p) ->> 'pubgencols', 's') <> 's'
		FROM pg_publication p WHERE pubname = $1`
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	found := in.db.QueryRow(ctx, query, in.publicationName())
	err = found.Scan(&p.exists, &p.isOwned, &p.hasAllOperations, &p.isViaRoot, &p.lacksGenerated)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return p, fmt.Errorf("read the publication %s: %w", in.publicationName(), err)
	}
	return p, nil
}

// checkOptions checks that an existing publication has the options that a table needs.
func (in *inspection) checkOptions(d *definition, p publication) postgres.Findings {
	isFull := slices.ContainsFunc(d.Parts, func(p part) bool { return p.Identity == identityFull })
	lacksColumns := p.lacksGenerated && isFull && d.hasGenerated(generatedStored)
	lacksPartitions := !p.isViaRoot && d.Kind == kindPartitioned
	if !p.exists || (p.hasAllOperations && !lacksColumns && !lacksPartitions) {
		return nil
	}
	fix := fmt.Sprintf("ALTER PUBLICATION %s SET (%s);", in.publicationName(), in.publicationOptions())
	return postgres.Findings{fixable(fix, "the publication %s leaves out changes", in.publicationName())}
}

// checkMembership checks that a table is in the publication, or that the source may add it. It adds
// new and recreated tables, and does not undo what an administrator has decided.
func (in *inspection) checkMembership(t *table, d *definition, p publication) postgres.Findings {
	before := t.Definition.Membership
	wasRemoved := t.Definition.OID == d.OID && !t.skipsChanges() && !t.SkipsCopy
	const unpublished = "the table %s is not in the publication %s, so its changes are not sent"
	fix := in.addTableSQL(d.Name)
	switch {
	case d.isPublished():
		return nil
	case before.HasColumnList || before.HasRowFilter:
		return postgres.Findings{
			problem("add it again with its column list or row filter", unpublished, d.Name, in.publicationName()),
		}
	case p.isOwned && d.IsOwned && !wasRemoved:
		return nil
	case !p.exists && in.server.canPublish:
		// The fix is printed once for each such table, so its CREATE PUBLICATION must be repeatable.
		const create = "DO $$ BEGIN %s EXCEPTION WHEN duplicate_object THEN END $$; "
		fix = fmt.Sprintf(create, in.createPublicationSQL()) + fix
	}
	findings := postgres.Findings{fixable(fix, unpublished, d.Name, in.publicationName())}
	if in.hasPatterns() && d.IsOwned && !p.isOwned {
		findings = append(findings, in.ownershipWarning())
	}
	return findings
}

// ownershipWarning has the SQL after which the source publishes new tables by itself.
func (in *inspection) ownershipWarning() postgres.Finding {
	const transfer = "GRANT CREATE ON DATABASE %s TO %s; ALTER PUBLICATION %s OWNER TO %[2]s;"
	database := pgx.Identifier{in.server.database.Name}.Sanitize()
	return postgres.Finding{
		Problem:   fmt.Sprintf("the role %s does not own the publication, so each new table waits", in.server.role),
		SQL:       fmt.Sprintf(transfer, database, in.server.role, in.publicationName()),
		IsWarning: true,
	}
}

// ensurePublication creates an empty publication unless there is one.
func (in *inspection) ensurePublication(ctx context.Context) error {
	p, err := in.readPublication(ctx)
	if err != nil || p.exists {
		return err
	}
	if _, err := in.db.Exec(ctx, in.createPublicationSQL()); err != nil {
		return fmt.Errorf("create the publication %s: %w", in.publicationName(), err)
	}
	return nil
}

// publish adds a table to the publication unless it is there, and updates its current definition. It
// returns errAltered if the table is no longer the one that has passed the checks, because PostgreSQL
// could then reject the application's updates.
func (s *session) publish(ctx context.Context, t *table) error {
	if t.current.isPublished() {
		return nil
	}
	// The stream waits meanwhile. The timeout is longer than the second after which autovacuum yields.
	const setTimeout = "SET LOCAL lock_timeout = '1500ms'; "
	return pgx.BeginFunc(ctx, s.db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, setTimeout+s.addTableSQL(t.current.Name)); err != nil {
			return fmt.Errorf("add the table to the publication %s: %w", s.publicationName(), err)
		}
		published, err := s.readDefinition(ctx, tx.Conn(), t)
		if err != nil {
			return err
		}
		checked := *t.current
		if published != nil {
			checked.Membership = published.Membership
		}
		if !reflect.DeepEqual(published, &checked) {
			return errAltered
		}
		t.current = published
		return nil
	})
}
