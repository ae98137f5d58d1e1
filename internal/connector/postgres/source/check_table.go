package source

import (
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/moldau/moldau/internal/connector/postgres"
)

func problem(remedy, format string, args ...any) postgres.Finding {
	return postgres.Finding{Problem: fmt.Sprintf(format, args...), Remedy: remedy}
}

func warning(remedy, format string, args ...any) postgres.Finding {
	return postgres.Finding{Problem: fmt.Sprintf(format, args...), Remedy: remedy, IsWarning: true}
}

func fixable(sql, format string, args ...any) postgres.Finding {
	return postgres.Finding{Problem: fmt.Sprintf(format, args...), SQL: sql}
}

// checkTable says what keeps a table with the definition d from being followed. Running the SQL of the
// findings in their order never makes PostgreSQL reject the application's writes.
func (in *inspection) checkTable(t *table, d *definition, p publication) postgres.Findings {
	switch {
	case d == nil && t.Definition.OID != 0:
		return postgres.Findings{warning("unless it will return, remove it from --tables",
			"the table %s no longer exists, and its topic keeps its last rows", t.Name)}
	case d == nil:
		return postgres.Findings{problem("create it, or write schema.table as the catalog spells it, without quotes",
			"the table %s does not exist", t.Name)}
	case d.Kind != kindTable && d.Kind != kindPartitioned:
		return postgres.Findings{problem("list the tables on which it is based", "%s is not a table", t.Name)}
	case d.IsPartition:
		return postgres.Findings{problem("list the partitioned table instead", "the table %s is a partition", t.Name)}
	}
	findings := d.checkSuitable()
	// PostgreSQL rejects the updates of a published table that has no replica identity.
	canBePublished := !slices.ContainsFunc(findings, func(f postgres.Finding) bool { return f.SQL == "" })
	if canBePublished {
		findings = slices.Concat(findings, in.checkOptions(d, p), in.checkMembership(t, d, p))
	}
	if t.needsCopy() {
		findings = append(findings, in.checkReadable(d)...)
	}
	for _, name := range in.ExcludedColumns[t.Name] {
		if d.columnNamed(name).Number == 0 && !slices.Contains(t.EverExcluded, name) {
			// A misspelled name must not reveal a column in the first copy. Later, it may precede a migration.
			unknown := problem("check --exclude-columns", "the table %s has no column %s", t.Name, name)
			unknown.IsWarning = t.Definition.OID != 0
			findings = append(findings, unknown)
		}
	}
	findings = append(findings, in.checkExcludedElsewhere(t, d.writtenColumns())...)
	if d.Name != t.Name {
		findings = append(findings, warning("for a topic of the new name, list that in --tables",
			"the table %s was renamed to %s, and keeps its topic", t.Name, d.Name))
	}
	isUnlisted := func(child TableName) bool { return !in.isSelected(child) }
	if i := slices.IndexFunc(d.Children, isUnlisted); i >= 0 {
		findings = append(findings, warning("list those tables too",
			"the topic of %s lacks the rows of the tables that inherit from it, such as %s", t.Name, d.Children[i]))
	}
	return findings
}

// checkSuitable says why PostgreSQL cannot send the table's changes with a key.
func (d *definition) checkSuitable() postgres.Findings {
	findings := d.checkKey()
	for _, part := range d.Parts {
		findings = append(findings, d.checkPart(part)...)
	}
	return findings
}

// checkOldRows warns if Debezium's envelope would lack the old row of an update. Flink's debezium-json
// fails on such a record. Other readers do not care, so the status repeats it only if hasMixedIdentities.
func (s *Source) checkOldRows(t *table) postgres.Findings {
	d := t.current
	if s.Encoding != Debezium || d == nil || d.Key == nil {
		return nil
	}
	var statements []string
	for _, p := range d.Parts {
		if p.Identity != identityFull {
			statements = append(statements, fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY FULL;", p.Name))
		}
	}
	if statements == nil {
		return nil
	}
	found := warning("readers such as Flink need it, but updates then write more WAL",
		`the updates of %s have no "before" without REPLICA IDENTITY FULL`, t.Name)
	if d.hasMixedIdentities() {
		found.Problem += " on each partition, and a new partition does not inherit it"
	}
	// Otherwise the statements would make PostgreSQL reject updates, or take away the key.
	if d.allowsFullIdentity() && d.part(d.OID).Identity != identityIndex {
		found.SQL = strings.Join(statements, " ")
	}
	return postgres.Findings{found}
}

// hasMixedIdentities reports whether a table has REPLICA IDENTITY FULL, and one of its partitions has not.
func (d *definition) hasMixedIdentities() bool {
	lacksOldRows := func(p part) bool { return p.Kind == kindTable && p.Identity != identityFull }
	return d.part(d.OID).Identity == identityFull && slices.ContainsFunc(d.Parts, lacksOldRows)
}

func (d *definition) allowsFullIdentity() bool {
	return !d.hasGenerated(generatedVirtual) && !d.Membership.HasColumnList
}

func (d *definition) checkKey() postgres.Findings {
	noKey := fmt.Sprintf("the table %s has no primary key", d.Name)
	if d.isPublished() && d.part(d.OID).Identity != identityFull {
		noKey += ", so PostgreSQL rejects its updates while it is published"
	}
	switch {
	case d.Key == nil && d.CandidateKey != "":
		const useIndex = "ALTER TABLE %s REPLICA IDENTITY USING INDEX %s;"
		return postgres.Findings{fixable(fmt.Sprintf(useIndex, d.Name.quoted(), d.CandidateKey), "%s", noKey)}
	case d.Key == nil:
		return postgres.Findings{problem("add one that is not deferrable", "%s", noKey)}
	case slices.ContainsFunc(d.keyColumns(), column.isLeftOut):
		return postgres.Findings{problem("choose a key whose columns are all copied",
			"the key of %s has a column that is generated or left out", d.Name)}
	case slices.ContainsFunc(d.keyColumns(), func(c column) bool { return c.HasInnerDomain }):
		return postgres.Findings{problem("use the domain's base type there",
			"the key of %s has an array, a range or a composite type with a domain", d.Name)}
	}
	return nil
}

// checkPart checks the table itself or one of its partitions.
func (d *definition) checkPart(p part) (findings postgres.Findings) {
	if p.Kind != kindTable && p.Kind != kindPartitioned {
		return postgres.Findings{
			problem("detach it", "the partition %s is a foreign table, whose changes are not sent", p.Name),
		}
	}
	if !p.IsLogged {
		findings = append(findings, fixable(fmt.Sprintf("ALTER TABLE %s SET LOGGED;", p.Name),
			"%s is unlogged, so its changes are not sent", p.Name))
	}
	useKey := fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY DEFAULT;", p.Name)
	switch {
	case d.Key == nil: // checkKey has reported it
	case p.Identity == identityNothing:
		findings = append(findings, fixable(useKey, "%s has no replica identity", p.Name))
	case p.Identity == identityFull && !d.allowsFullIdentity():
		findings = append(findings, fixable(useKey, "%s has REPLICA IDENTITY FULL and a virtual column or a "+
			"column list, so PostgreSQL rejects its updates while it is published", p.Name))
	}
	return findings
}

func (d *definition) hasGenerated(kind string) bool {
	return slices.ContainsFunc(d.Columns, func(c column) bool { return c.Generated == kind })
}

func (in *inspection) checkReadable(d *definition) (findings postgres.Findings) {
	role := in.server.role
	var unreadable []string
	for _, c := range d.writtenColumns() {
		if c.IsUnreadable {
			unreadable = append(unreadable, pgx.Identifier{c.Name}.Sanitize())
		}
	}
	if len(unreadable) > 0 {
		right := "SELECT"
		if len(unreadable) < len(d.writtenColumns()) { // the role's rights leave out some columns on purpose
			right = fmt.Sprintf("SELECT (%s, ctid, tableoid)", strings.Join(unreadable, ", "))
		}
		grant := fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT %s ON %s TO %[2]s;",
			pgx.Identifier{d.Name.Schema}.Sanitize(), role, right, d.Name.quoted())
		findings = append(findings, fixable(grant, "the role %s may not read the table %s", role, d.Name))
	} else if d.HidesAddresses {
		grant := fmt.Sprintf("GRANT SELECT (ctid, tableoid) ON %s TO %s;", d.Name.quoted(), role)
		findings = append(findings, fixable(grant,
			"the role %s may not read where the rows of %s are stored, which a copy needs", role, d.Name))
	}
	if d.HasRowSecurity {
		findings = append(findings, fixable(fmt.Sprintf("ALTER ROLE %s BYPASSRLS;", role),
			"row-level security would hide rows of %s from the copy", d.Name))
	}
	return findings
}
