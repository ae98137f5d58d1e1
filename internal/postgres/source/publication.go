package source

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// publication describes the source's PostgreSQL publication, the set of tables whose changes are
// replicated. It has the same name as the replication slot.
type publication struct {
	exists     bool
	isOwned    bool // the source's role may alter it
	isComplete bool // it has the options of publicationOptions
	isForAll   bool // FOR ALL TABLES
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
	const query = `SELECT true, pg_has_role(pubowner, 'USAGE'), puballtables,
			pubinsert AND pubupdate AND pubdelete AND pubtruncate AND pubviaroot
				AND coalesce(to_jsonb(p) ->> 'pubgencols', 's') = 's'
		FROM pg_publication p WHERE pubname = $1`
	err = in.db.QueryRow(ctx, query, in.publicationName()).Scan(&p.exists, &p.isOwned, &p.isForAll, &p.isComplete)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return p, fmt.Errorf("read the publication %s: %w", in.publicationName(), err)
	}
	return p, nil
}

// checkPublication returns the publication. If the session will create it, isOwned is set.
// addFixable records a problem together with the SQL that fixes it.
func (in *inspection) checkPublication(ctx context.Context) (publication, error) {
	p, err := in.readPublication(ctx)
	switch {
	case err != nil:
		return p, err
	case !p.exists && in.server.canPublish: // the role has the right CREATE on the database
		p.isOwned = true
	case !p.exists:
		in.addFixable(in.createPublicationSQL(),
			"the role %s may not create the publication %s", in.server.role, in.publicationName())
	case p.isForAll:
		in.addFixable(fmt.Sprintf("DROP PUBLICATION %s;", in.publicationName()),
			"the publication %s has all tables", in.publicationName())
	case !p.isComplete:
		in.addFixable(fmt.Sprintf("ALTER PUBLICATION %s SET (%s);", in.publicationName(), in.publicationOptions()),
			"the publication %s leaves out changes", in.publicationName())
	}
	return p, nil
}

// checkMembership checks that a table is in the publication, or that the source can add it.
// d.Membership is its entry there, whose Version is empty if it has none.
func (in *inspection) checkMembership(name TableName, d *definition, p publication) {
	switch {
	case d.Membership.IsFiltered:
		drop := fmt.Sprintf("ALTER PUBLICATION %s DROP TABLE ONLY %s; ", in.publicationName(), name.quoted())
		in.addFixable(drop+in.addTableSQL(name),
			"the publication %s leaves out rows or columns of %s", in.publicationName(), name)
	case d.Membership.Version != "", p.isOwned && d.IsOwned: // it is a member, or the role may add it
	case p.isOwned && !p.exists:
		// The fix is printed once for each such table, so its CREATE PUBLICATION must be
		// repeatable.
		const create = "DO $$ BEGIN %s EXCEPTION WHEN duplicate_object THEN END $$; "
		in.addFixable(fmt.Sprintf(create, in.createPublicationSQL())+in.addTableSQL(name),
			"the role %s may not publish the table %s", in.server.role, name)
	default:
		in.addFixable(in.addTableSQL(name), "the role %s may not publish the table %s", in.server.role, name)
	}
}

// publish adds tables to the publication. They must have passed their checks, because PostgreSQL
// rejects the application's updates of a published table that has no replica identity.
func (in *inspection) publish(ctx context.Context, tables []*table) error {
	p, err := in.readPublication(ctx)
	if err != nil {
		return err
	}
	var statements []string
	if !p.exists && len(tables) > 0 {
		statements = append(statements, in.createPublicationSQL())
	}
	for _, t := range tables {
		if t.Definition.Membership.Version == "" {
			statements = append(statements, in.addTableSQL(t.Name))
		}
	}
	for _, sql := range statements {
		if _, err := in.db.Exec(ctx, sql); err != nil {
			return fmt.Errorf("run %s: %w", sql, err)
		}
	}
	return nil
}
